/** Runs the README's quick start and its Redis variant exactly as printed, using the packed library. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { findRecipe } from '#support/recipes.ts';
import { installed } from '#support/servers/daemon.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { findBlocks } from '../../scripts/markdown.ts';
import { installPacked } from '../../scripts/packed.mjs';

const CLEAN_EXIT = [0, null];
const SAMPLES = readSamples('README.md');
/** The README leaves graceful shutdown to the guides. */
const SERVICE = findRecipe('docs/guides/setup.md', 'SIGTERM') + SAMPLES.join('');

function readSamples(page: string): string[] {
  return findBlocks(readFileSync(page, 'utf8'))
    .filter(({ language }) => language === 'js')
    .map(({ code }) => code);
}

async function setUp(program: string) {
  const cwd = temporaryDirectory();
  await installPacked(cwd, ['pg', 'ioredis']);
  writeFileSync(join(cwd, 'app.mjs'), program);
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
    exit,
    printed: (text: string) => expect.poll(() => output, { timeout: 30_000 }).toContain(text),
    stop(signal: NodeJS.Signals) {
      child.kill(signal);
      return exit;
    },
  };
}

test("the site's front page and the package have the same samples as the README", () => {
  expect(readSamples('docs/index.md')).toEqual(SAMPLES);
  expect(readSamples('packages/holdfast/README.md')).toEqual([SAMPLES[0]]);
});

describe.skipIf(!installed(...postgresCommands, 'redis-server'))('the quick start', () => {
  test('takes a lock in its first sample, and exits by itself', async () => {
    const { start } = await setUp(SAMPLES[0]!);
    const program = start();
    await program.printed('Only one process');
    expect(await program.exit).toEqual(CLEAN_EXIT);
  });

  test.each([
    {
      locks: 'PostgreSQL',
      program: SERVICE,
      polls: "(select id, value::bigint as token from activity where kind = 'poll')",
    },
    {
      locks: 'Redis',
      program: findRecipe('docs/guides/redis-and-postgres.md', '// poller.ts'),
      polls: 'polls',
    },
  ])('replaces a frozen leader, with locks in $locks', async ({ program, polls }) => {
    const { start, query } = await setUp(program);
    const first = start();
    await first.printed('Leading');
    first.child.kill('SIGSTOP');
    const second = start();
    await second.printed('Leading');
    first.child.kill('SIGCONT');
    const countPolls = async () => Number(await query(`select count(*) from ${polls} a`));
    await expect.poll(countPolls).toBeGreaterThan((await countPolls()) + 1);

    expect(await first.stop('SIGTERM')).toEqual(CLEAN_EXIT);
    expect(await second.stop('SIGTERM')).toEqual(CLEAN_EXIT);
    const stale = `select count(*) from ${polls} a, ${polls} b where a.id < b.id and a.token > b.token`;
    expect(await query(stale)).toBe('0');
    expect(await query(`select count(distinct token) from ${polls} a`)).toBe('2');
  });

  test('commits its job and each report exactly once, despite two processes and a crash', async () => {
    const { start, query } = await setUp(SAMPLES.join(''));
    const reports = "activity where kind = 'report'";
    const readWelcomes = "select value from activity where kind = 'welcome'";
    const pair = [start(), start()];
    const hasReports = () => query(`select count(distinct value) > 1 from ${reports}`);
    await expect.poll(hasReports, { timeout: 30_000, interval: 500 }).toBe('t');
    for (const program of pair) expect(await program.stop('SIGKILL')).toEqual([null, 'SIGKILL']);

    const again = start();
    await again.printed('Leading');
    await again.printed('Report');
    await expect.poll(() => query(readWelcomes), { timeout: 30_000 }).not.toBe('');
    await again.stop('SIGINT');
    expect(await query(`select count(*) - count(distinct value) from ${reports}`)).toBe('0');
    expect(await query(readWelcomes)).toBe('Ada');
  });
});
