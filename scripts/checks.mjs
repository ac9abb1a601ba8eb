/** Checks formatting, lint rules, unused code, types, the build, and the resulting package. */

import { checkConsumer } from './consumer.mjs';
import { reportInterface } from './interface.mjs';
import { pack } from './packed.mjs';
import { tool } from './tool.mjs';
import { PUBLISHED } from './workspaces.mjs';

/** Each check resolves to its error output, or `undefined` on success. */
const SOURCE_CHECKS = {
  'format and lint': () => tool('biome', 'ci', '--colors=off', '.'),
  'unused code': () => tool('knip', '--no-progress'),
  types: async () =>
    (await tool('tsc', '-p', 'tsconfig.json')) ??
    (await tool('tsc', '-p', 'packages/console/tsconfig.json')),
};
const PACKAGE_CHECKS = {
  build: () => pack().then(() => undefined),
  'public interface': reportInterface,
  publint: () => checkTarballs('publint', '--strict'),
  attw: () => checkTarballs('attw'),
  'installed package': checkConsumer,
};

/**
 * Runs every check, even after a failure, and returns how many passed and failed. Source checks run
 * in parallel with package checks.
 */
export async function runChecks() {
  const results = await Promise.all([SOURCE_CHECKS, PACKAGE_CHECKS].map(inTurn));
  const failed = results.flat().filter((isFine) => !isFine).length;
  return { passed: results.flat().length - failed, failed };
}

async function inTurn(checks) {
  const results = [];
  for (const [name, check] of Object.entries(checks)) {
    const error = await check().catch(({ message }) => message);
    console.log(`${error === undefined ? 'ok    ' : 'FAILED'} ${name}`);
    if (error !== undefined) console.log(error.trimEnd());
    results.push(error === undefined);
  }
  return results;
}

async function checkTarballs(name, ...options) {
  for (const one of PUBLISHED) {
    const error = await tool(name, await pack(one), ...options);
    if (error !== undefined) return error;
  }
}
