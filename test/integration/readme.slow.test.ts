/** Runs the README's quick start and its Redis variant exactly as printed, using the packed library. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { transformSync } from 'esbuild';
import { describe, expect, onTestFinished, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { installed } from '#support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { installPacked } from '../../scripts/packed.mjs';

const CLEAN_EXIT = [0, null];

function readProgram(page: string): string {
  const [, language, code] = /```(js|ts)\n(.*?)```/s.exec(readFileSync(page, 'utf8'))!;
  return language === 'js' ? code! : transformSync(code!, { loader: 'ts' }).code;
}

async function setUp(page: string) {
  const cwd = temporaryDirectory();
  await installPacked(cwd, ['pg', 'ioredis']);
  writeFileSync(join(cwd, 'app.mjs'), readProgram(page));
  const postgres = await startPostgres();
  onTestFinished(() => postgres.stop());
  const redis = await startRedis();
  onTestFinished(() => redis.stop());
  return {
    start: () =>
      startProgram(cwd, {
        DATABASE_URL: postgres.url,
        REDIS_URL: `${redis.url}?backendId=shop-dev`,
      }),
    query: async (sql: string) => (await postgres.psql(sql)).stdout,
  };
}

function startProgram(cwd: string, env: NodeJS.ProcessEnv) {
  const child = spawn(process.execPath, ['app.mjs'], { cwd, env });
  onTestFinished(() => void child.kill('SIGKILL'));
  const exit = once(child, 'exit');
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (data) => (output += data));
  return {
    child,
    printed: (text: string) => expect.poll(() => output, { timeout: 30_000 }).toContain(text),
    stop(signal: NodeJS.Signals) {
      child.kill(signal);
      return exit;
    },
  };
}

test("the site's front page has the same program as the README", () => {
  expect(readProgram('docs/index.md')).toBe(readProgram('README.md'));
});

describe.skipIf(!installed(...postgresCommands, 'redis-server'))('the quick start', () => {
  test.each(['README.md', 'docs/guides/redis-and-postgres.md'])(
    'in %s replaces a frozen leader, and both processes exit cleanly on SIGTERM',
    async (page) => {
      const { start, query } = await setUp(page);
      const first = start();
      await first.printed('Leading');
      first.child.kill('SIGSTOP');
      const second = start();
      await second.printed('Leading');
      first.child.kill('SIGCONT');
      const countPolls = async () => Number(await query('select count(*) from polls'));
      await expect.poll(countPolls).toBeGreaterThan((await countPolls()) + 1);

      expect(await first.stop('SIGTERM')).toEqual(CLEAN_EXIT);
      expect(await second.stop('SIGTERM')).toEqual(CLEAN_EXIT);
      const stale = 'select count(*) from polls a, polls b where a.id < b.id and a.token > b.token';
      expect(await query(stale)).toBe('0');
      expect(await query('select count(distinct token) from polls')).toBe('2');
    },
  );

  test('can start twice at once, commits each report once, and runs again after a crash', async () => {
    const { start, query } = await setUp('README.md');
    const pair = [start(), start()];
    const hasReports = () => query('select count(distinct due) > 1 from reports');
    await expect.poll(hasReports, { timeout: 30_000, interval: 500 }).toBe('t');
    for (const program of pair) expect(await program.stop('SIGKILL')).toEqual([null, 'SIGKILL']);

    const again = start();
    await again.printed('Leading');
    await again.printed('Report');
    expect(await again.stop('SIGINT')).toEqual(CLEAN_EXIT);
    expect(await query('select count(*) - count(distinct due) from reports')).toBe('0');
  });
});
