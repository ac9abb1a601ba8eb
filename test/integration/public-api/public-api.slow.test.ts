/** Compiles a program that uses the everyday API against the packed package, and runs it on PostgreSQL and Redis. */
import { execFile } from 'node:child_process';
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { installPacked } from '../../../scripts/packed.mjs';
import { tool } from '../../../scripts/tool.mjs';

const FILES = ['program.ts', 'misuse.ts'];
const compilerOptions = {
  strict: true,
  target: 'esnext',
  lib: ['es2026', 'esnext.disposable'],
  types: ['node'],
  module: 'nodenext',
};

let project: string;
let compilerErrors: string | undefined;

beforeAll(async () => {
  project = mkdtempSync(join(tmpdir(), 'holdfast-api-'));
  await installPacked(project, ['pg', '@types/pg', '@types/node', 'ioredis']);
  writeFileSync(join(project, 'package.json'), '{ "type": "module" }');
  writeFileSync(join(project, 'tsconfig.json'), JSON.stringify({ compilerOptions, files: FILES }));
  for (const file of FILES) copyFileSync(join(import.meta.dirname, file), join(project, file));
  compilerErrors = await tool('tsc', '-p', project, '--pretty', 'false');
}, 600_000);

afterAll(() => rmSync(project, { recursive: true, force: true }));

test('the program compiles without explicit generics, and each mistake is a type error', () => {
  expect(compilerErrors).toBeUndefined();
});

test.skipIf(!installed(...postgresCommands, 'redis-server'))(
  'the program runs and exits by itself',
  async () => {
    await using postgres = await startPostgres();
    await using redis = await startRedis();
    const env = { PATH: process.env.PATH, DATABASE_URL: postgres.url, REDIS_URL: redis.url };
    const options = { cwd: project, env, timeout: 60_000 };
    const { stdout } = await promisify(execFile)(process.execPath, ['program.js'], options);
    expect(JSON.parse(stdout)).toEqual({
      hasToken: true,
      slot: 0,
      hasLed: true,
      created: true,
      result: 'imported',
      cancelled: 1,
      isFencedOff: true,
      events: {
        seat: 1,
        fenced: 1,
        order: 1,
        bill: 1,
        page: 60,
        imported: 3,
        'paid 500, receipt 36': 1,
      },
    });
  },
);
