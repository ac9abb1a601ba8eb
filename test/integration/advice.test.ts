/** Compiles every kind of program that the simulator's advisor recommends. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { makePlan } from '../../packages/simulator/src/advisor/plan.ts';
import {
  RESOURCES,
  type Situation,
  USUAL,
} from '../../packages/simulator/src/advisor/situation.ts';
import { tool } from '../../scripts/tool.mjs';

const OF_THE_READER = `
declare const pool: import('pg').Pool;
declare const redis: import('ioredis').Redis;
declare function work(handle: unknown): Promise<void>;`;

const VARIANTS: Partial<Situation>[] = [
  {},
  { troubles: [] },
  { checksTokens: false },
  { liars: 2 },
  { medium: 'radio' },
];

test("the recommended code type-checks, and code with a wrong option doesn't", {
  timeout: 90_000,
}, async () => {
  const winner = { name: 'Central coordinator', hasDeadline: true, waitMs: 1 };
  const programs = RESOURCES.flatMap((resource) =>
    VARIANTS.map((variant) => makePlan({ ...USUAL, resource, ...variant }, winner).code),
  );
  // The files go inside the package, so that they can import it by name.
  mkdirSync('.cache', { recursive: true });
  const directory = mkdtempSync(join('.cache', 'advice-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const control = programs[0]!.replace('ttl:', 'lifetime:');
  for (const [name, code] of [...programs.entries(), ['control', control]]) {
    writeFileSync(join(directory, `${name}.ts`), code + OF_THE_READER);
  }
  const config = { extends: '../../tsconfig.json', include: ['*.ts'] };
  writeFileSync(join(directory, 'tsconfig.json'), JSON.stringify(config));
  const errors = (await tool('tsc', '-p', directory))?.match(/^.*error TS.*$/gm);
  expect(errors).toEqual([expect.stringMatching(/control\.ts.*lifetime/)]);
});
