/** Runs the README's samples and their Redis variant as printed. */
import { type SpawnOptionsWithoutStdio, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { describe, expect, onTestFinished, test } from 'vitest';
import { temporaryDirectory } from '#support/directory.ts';
import { readQuickStart } from '#support/quick-start.ts';
import { findRecipe } from '#support/recipes.ts';
import { installed } from '#support/servers/daemon.ts';
import { etcdctl, etcdUrl, startEtcdCluster } from '#support/servers/etcd.ts';
import { postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { findBlocks } from '../../scripts/markdown.ts';
import { installPacked } from '../../scripts/packed.mjs';
import { SOURCE_FLAGS } from '../../scripts/source.mjs';

const CLEAN_EXIT = [0, null];
const SAMPLES = readSamples('README.md');
const [LEADER = '', LOCK_AND_SCHEDULE = '', ON_ETCD = ''] = SAMPLES;
/** The README leaves graceful shutdown to the guides. */
const SERVICE = findRecipe('docs/guides/setup.md', 'SIGTERM') + readQuickStart();

function readSamples(page: string): string[] {
  return findBlocks(readFileSync(page, 'utf8'))
    .filter(({ language }) => language === 'js' || language === 'ts')
    .map(({ code }) => code);
}

async function setUp(program: string) {
  const cwd = temporaryDirectory();
  await installPacked(cwd, ['pg', 'ioredis', '@holdfast/etcd']);
  writeFileSync(join(cwd, 'app.mjs'), program);
  const postgres = await startPostgres();
  onTestFinished(() => postgres.stop());
  const redis = await startRedis();
  onTestFinished(() => redis.stop());
  const env = { DATABASE_URL: postgres.url, REDIS_URL: `${redis.url}?backendId=shop-dev` };
  return {
    start: () => startProgram(['app.mjs'], { cwd, env }),
    query: async (sql: string) => (await postgres.psql(sql)).stdout,
  };
}

function startProgram(args: string[], options: SpawnOptionsWithoutStdio) {
  const child = spawn(process.execPath, args, options);
  onTestFinished(() => void child.kill('SIGKILL'));
  const exit = once(child, 'exit');
  let output = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (data) => (output += data));
  return {
    child,
    lines: () => output.trim().split('\n'),
    printed: (text: string) => expect.poll(() => output, { timeout: 30_000 }).toContain(text),
    stop(signal: NodeJS.Signals) {
      child.kill(signal);
      return exit;
    },
  };
}

test("the site's front page and the package have the same samples as the README", () => {
  expect(readSamples('docs/index.md')).toEqual(SAMPLES);
  expect(readSamples('packages/holdfast/README.md')).toEqual([LEADER]);
});

test("`npm run leader` runs the README's first sample", () => {
  expect(readFileSync('demo/leader.ts', 'utf8')).toBe(LEADER);
});

test('the first sample says that a frozen leader was replaced, and keeps it from writing', async () => {
  const cwd = temporaryDirectory();
  const start = () => startProgram([...SOURCE_FLAGS, resolve('demo/leader.ts')], { cwd });
  const first = start();
  await first.printed('Wrote');
  const second = start();
  await second.printed('Waiting');

  // Locking the file makes sure that the leader is frozen between two transactions.
  using db = new DatabaseSync(join(cwd, 'leader.db'), { timeout: 30_000 });
  db.exec('begin exclusive');
  first.child.kill('SIGSTOP');
  db.exec('commit');
  await second.printed('Wrote');
  first.child.kill('SIGCONT');
  await first.printed('I was replaced');

  const tokens = db
    .prepare('select token from polls order by rowid')
    .all()
    .map(({ token }) => Number(token));
  const [older, newer] = [tokens[0]!, tokens.at(-1)!];
  expect(newer).toBeGreaterThan(older);
  expect(tokens).toEqual(tokens.toSorted((a, b) => a - b));
  expect([...new Set(first.lines())]).toEqual([
    'Waiting to become the leader',
    `Wrote with fencing token ${older}`,
    expect.stringMatching(
      `^I was replaced, so I can't write with token ${older} .(lock-lost|stale-token).$`,
    ),
  ]);
  expect([...new Set(second.lines())]).toEqual([
    'Waiting to become the leader',
    `Wrote with fencing token ${newer}`,
  ]);
});

describe.skipIf(!installed(...postgresCommands, 'redis-server'))('on PostgreSQL', () => {
  test.skipIf(!installed('etcd', 'etcdctl'))(
    'one option keeps the locks in etcd, even with one member down',
    async () => {
      await using cluster = await startEtcdCluster();
      const option = ON_ETCD.replace(/etcd:[^']+/, etcdUrl(...cluster.members));
      await cluster.members[0]!.kill();
      const { start, query } = await setUp(
        LOCK_AND_SCHEDULE.replace(/const holdfast = .*/, option),
      );
      const program = start();
      await program.printed('Only one process');
      await program.printed('Report');
      expect(await query("select to_regnamespace('holdfast') is null")).toBe('t');
      expect(etcdctl(cluster.members[1]!, 'get', '', '--prefix', '--keys-only')).toContain(
        'holdfast',
      );
    },
  );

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
    const { start, query } = await setUp(readQuickStart());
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
