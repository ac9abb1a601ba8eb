/**
 * Runs the samples in docs/guides/queues.md against real queues, starting each job a second time
 * while it's still running.
 */
import { readFileSync } from 'node:fs';
import { Queue, Worker } from 'bullmq';
import { transformSync } from 'esbuild';
import pg from 'pg';
import { PgBoss } from 'pg-boss';
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { type Postgres, postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { type Redis, startRedis } from '#support/servers/redis.ts';
import { within } from '#support/waiting.ts';
import { connect } from '../src/client/client.ts';
import { createHoldfast } from '../src/database/postgres/index.ts';

const PAGE = readFileSync('docs/guides/queues.md', 'utf8');
const [PROGRAM, BULLMQ, PG_BOSS] = [...PAGE.matchAll(/```ts\n(.*?)```/gs)].map(([, code]) => code!);
/** The guide's program without its slow task and its jobs, because the tests supply their own. */
const COMMON = PROGRAM!.replace(/^(const sumUp|await Promise\.all).*$/gm, '');

const ONCE = /function once.*?\n}\n/s;
/** Silences the errors that BullMQ logs when a worker finishes a job that it has lost. */
const QUIET = { error: () => {} };
const PACKAGES = { createHoldfast, pg, Queue, Worker, PgBoss };

/**
 * Edits to the guide's code that make a job restart after a second, even though its worker is still
 * alive.
 */
const CHANGES = {
  '), { connection })':
    '), { connection, concurrency: 2, lockDuration: 1_000, stalledInterval: 200, skipLockRenewal: true })',
  "'bills', ([job])": "'bills', { localConcurrency: 2, pollingIntervalSeconds: 0.5 }, ([job])",
  "{ order: '43' }": "{ order: '43' }, { expireInSeconds: 1, retryLimit: 3, retryDelay: 0 }",
  'async function bill(':
    'const bill = (order) => attempt(order).finally(finished);\nasync function attempt(',
};

interface Program {
  readonly bill: (order: string) => Promise<void>;
  /** Closes everything that the code opened. */
  readonly end: () => Promise<void>;
}

async function run(code: string, scope: Readonly<Record<string, unknown>>): Promise<Program> {
  const { code: body } = transformSync(code.replaceAll(/^import .*$/gm, ''), { loader: 'ts' });
  const AsyncFunction = (async () => {}).constructor as FunctionConstructor;
  const end = `return { bill, end };
  async function end() {
    if (typeof worker !== 'undefined') await Promise.all([worker.close(true), queue.close()]);
    if (typeof boss !== 'undefined') await boss.stop({ graceful: false });
    await holdfast.close();
    await pool.end();
  }`;
  const program = new AsyncFunction(...Object.keys(scope), `${body}\n${end}`);
  return (await program(...Object.values(scope))) as Program;
}

const isInstalled = installed(...postgresCommands, 'redis-server');

describe.skipIf(!isInstalled)('a job that was started twice (needs PostgreSQL and Redis)', () => {
  let postgres: Postgres;
  let redis: Redis;

  beforeAll(async () => {
    [postgres, redis] = await Promise.all([startPostgres(), startRedis()]);
  });
  afterAll(async () => {
    await Promise.all([postgres?.stop(), redis?.stop()]);
  });

  beforeEach(async () => {
    await postgres.psql(`drop table if exists bills, stock;
      create table bills (id text, total int);
      create table stock (pieces int);
      insert into stock values (9)`);
  });

  /** Returns the number of bills, and the number of pieces that were taken from the stock. */
  async function countEffects(): Promise<number[]> {
    const count = 'select (select count(*) from bills), 9 - pieces from stock';
    return (await postgres.psql(count)).stdout.split('|').map(Number);
  }

  /** Runs one queue job twice concurrently. */
  async function runQueue(code: string): Promise<void> {
    const [second, both] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    let [started, ended] = [0, 0];
    /** The first attempt resumes once the second finishes. */
    const sumUp = async (): Promise<number> => {
      if (++started === 1) await second.promise;
      return 100;
    };
    const finished = (): void => (++ended === 1 ? second : both).resolve();
    const places = {
      'process.env.DATABASE_URL': `'${postgres.url}'`,
      'port: 6379': `port: ${redis.port}`,
    };
    let changed = code;
    for (const [from, to] of Object.entries({ ...CHANGES, ...places })) {
      changed = changed.replace(from, to);
    }
    const program = await run(changed, { ...PACKAGES, console: QUIET, sumUp, finished });
    try {
      await within(both.promise, 'both attempts', 40_000);
    } finally {
      await program.end();
    }
  }

  /**
   * Runs the job in two processes. The first loses its lock during the first step without noticing,
   * and resumes after the second finishes. Returns the first process's outcome.
   */
  async function pauseWithinStep(common: string): Promise<unknown> {
    const code = common.replace('process.env.DATABASE_URL', `'${postgres.url}'`);
    const [paused, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const pause = async (step: string): Promise<void> => {
      const other = await connect(postgres.url);
      await other.forceRelease(step, { reason: 'paused' });
      await other.close();
      paused.resolve();
      await resumed.promise;
    };
    const sumUp = (): number => 100;
    const first = await run(code, { ...PACKAGES, pause, sumUp });
    const second = await run(code, { ...PACKAGES, pause: async () => {}, sumUp });
    const late = first.bill('44').then(
      () => 'done',
      (error) => error,
    );
    try {
      await within(paused.promise, 'the first step');
      await second.bill('44');
      resumed.resolve();
      return await late;
    } finally {
      await Promise.all([first.end(), second.end()]);
    }
  }

  test.each([
    ['BullMQ', BULLMQ!],
    ['pg-boss', PG_BOSS!],
  ])('%s: its steps take effect once', async (_, code) => {
    await runQueue(COMMON + code);
    expect(await countEffects()).toEqual([1, 1]);
  });

  test('control: without `withIdempotencyKey`, the steps take effect twice', async () => {
    const unguarded = 'const once = (step, work) => work(pool);\n';
    const common = COMMON.replace(ONCE, unguarded);
    await runQueue(common + BULLMQ!);
    expect(await countEffects()).toEqual([2, 2]);
  });

  test("a worker that was paused in the middle of a step doesn't apply it a second time", async () => {
    const paused = COMMON.replace('(pool)', "(pool, { idleTimeout: '1s' })").replace(
      '(step, callback,',
      '(step, (tx) => pause(step).then(() => callback(tx)),',
    );
    await pauseWithinStep(paused);
    expect(await countEffects()).toEqual([1, 1]);
  });

  test('control: with only a lock, the stale write takes effect', async () => {
    const locked = `const once = (step, work) =>
      holdfast.locks.withLock(step, async () => {
        await pause(step);
        await work(pool);
      });\n`;
    await pauseWithinStep(COMMON.replace(ONCE, locked));
    expect((await countEffects())[0]).toBe(2);
  });
});
