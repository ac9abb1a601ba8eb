/**
 * Installs an example with npm when its application is too large to add to the repository's
 * dependencies.
 */
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { delimiter, dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { pack } from '../../../../../scripts/packed.mjs';
import { installProgram } from '../../../support/conda.ts';

const NODE_MAJOR = 24;
const INSTALL_MS_MAX = 300_000;

/** Returns the path of a Node.js that the applications support. They need a newer one than Holdfast does. */
export function findNewNode(): string {
  if (Number.parseInt(process.versions.node, 10) >= NODE_MAJOR) return process.execPath;
  return installProgram(resolve('.cache/runtimes'), `nodejs=${NODE_MAJOR}`, 'node');
}

/** Copies anywhere below `folder` find the example's packages. */
export async function installStandalone(folder: string, example: string): Promise<void> {
  const manifest = JSON.parse(readFileSync(`examples/${example}/package.json`, 'utf8'));
  manifest.dependencies.holdfast = `file:${await pack()}`;
  writeFileSync(join(folder, 'package.json'), JSON.stringify(manifest));
  const PATH = `${dirname(findNewNode())}${delimiter}${process.env.PATH}`;
  await promisify(execFile)(
    'npm',
    ['install', '--ignore-scripts', '--no-audit', '--prefer-offline', '--loglevel=error'],
    { cwd: folder, env: { ...process.env, PATH }, timeout: INSTALL_MS_MAX },
  );
}
