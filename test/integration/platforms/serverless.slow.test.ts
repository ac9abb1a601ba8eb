/**
 * Serverless platforms freeze a function as soon as it returns. To emulate that, these tests query
 * the server from a synchronous child process, so the client's background tasks can't run first.
 */
import { execFileSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { Redis } from 'ioredis';
import pg from 'pg';
import {
  afterAll,
  afterEach,
  beforeAll,
  beforeEach,
  describe,
  expect,
  onTestFinished,
  test,
  vi,
} from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { type Postgres, postgresCommands, startPostgres } from '#support/servers/postgres.ts';
import { startRedis } from '#support/servers/redis.ts';
import { connect, type LockClient } from '../../../packages/holdfast/src/client/client.ts';
import { CLEANUP_MS_MAX, isServerless } from '../../../packages/holdfast/src/client/serverless.ts';
import {
  createHoldfast,
  type PostgresHoldfastOptions,
} from '../../../packages/holdfast/src/database/postgres/index.ts';
import Redlock from '../../../packages/holdfast/src/integrations/redlock/index.ts';
import {
  delay,
  faultyBackend,
  onMethod,
  openMemoryBackend,
} from '../../../packages/holdfast/src/testing/index.ts';
import { locate } from '../../../scripts/packages.mjs';

/** A server needs a moment to notice a closed connection. */
const NOTICE_MS_MAX = 5_000;
const UNSUPPORTED = { code: 'unsupported', message: expect.stringContaining('serverless: false') };

beforeEach(() => void vi.stubEnv('AWS_LAMBDA_RUNTIME_API', '127.0.0.1:9001'));
afterEach(() => void vi.unstubAllEnvs());

const ask = (command: string, ...args: string[]): string =>
  execFileSync(locate(command)!, args, { encoding: 'utf8' }).trim();

function expectWhileFrozen(count: () => number, expected: number): void {
  const untilMs = performance.now() + NOTICE_MS_MAX;
  let found = count();
  while (found !== expected && performance.now() < untilMs) found = count();
  expect(found).toBe(expected);
}

test.each([
  [{}, false],
  [{ AWS_LAMBDA_RUNTIME_API: 'a' }, true],
  [
    { AWS_LAMBDA_RUNTIME_API: 'a', AWS_LAMBDA_INITIALIZATION_TYPE: 'lambda-managed-instances' },
    false,
  ],
  [{ VERCEL: '1', VERCEL_URL: 'a' }, false],
  [{ VERCEL_URL: 'a', VERCEL_REGION: 'dev1' }, false],
  [{ VERCEL_URL: 'a', VERCEL_REGION: 'fra1' }, true],
])('with the environment variables %j, `serverless` defaults to %s', (env, expected) => {
  vi.unstubAllEnvs();
  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value);
  expect(isServerless({})).toBe(expected);
  expect(isServerless({ serverless: !expected })).toBe(!expected);
});

test('rejects features that need a long-running process or a single machine', async () => {
  await expect(connect('memory:', { releaseInBackground: true })).rejects.toMatchObject(
    UNSUPPORTED,
  );
  await expect(connect('./never-created')).rejects.toMatchObject(UNSUPPORTED);
  await using locks = await connect('memory:');
  expect(() => locks.schedule('a', '0 2 * * *', () => {})).toThrow(
    'deduplicate runs with holdfast.withIdempotencyKey',
  );
  expect(() => locks.distribute('a', ['b'], () => {})).toThrow('serverless');
});

test.each(['wait', 'work'])(
  "a call that's canceled during its %s waits for a slow release to finish",
  async (phase) => {
    await using backend = faultyBackend(openMemoryBackend());
    await using locks = await connect(backend);
    const others = phase === 'wait' ? [(await locks.acquire('a')).token] : [];
    const stop = new AbortController();
    const cancel = (): void => {
      backend.inject(onMethod('apply', delay(300)));
      stop.abort();
    };
    await Promise.allSettled([
      locks.withLock('a', cancel, { signal: stop.signal, onWait: cancel }),
    ]);
    const { items } = await backend.queues({ exactly: ['a'] });
    const lockRequests = items.flatMap(({ holders, waiters }) => [...holders, ...waiters]);
    expect(lockRequests.map(({ token }) => token)).toEqual(others);
  },
);

const CALLS: Readonly<Record<string, (locks: LockClient) => Promise<unknown>>> = {
  connect: async () => {},
  run: (locks) => locks.withLock('a', () => {}),
  'a run that listens for notices': (locks) => locks.withLock('a', () => pause(300)),
  'a run that fails': (locks) =>
    expect(locks.withLock('a', () => Promise.reject(new Error('own')))).rejects.toThrow('own'),
  'runs that wait for each other': (locks) =>
    Promise.all(['9s', '10s', '10s'].map((ttl) => locks.withLock('a', () => pause(60), { ttl }))),
  release: async (locks) => (await locks.acquire('a')).release(),
  'an owned lock': async (locks) => {
    await locks.ownedLocks.acquire('a', { owner: 'me', ttl: '1m' });
    await locks.ownedLocks.release('a', { owner: 'me' });
  },
  cooldown: (locks) => locks.cooldown('once', '1m'),
  inspect: (locks) => locks.inspect('a'),
  'a stream': async (locks) => {
    for await (const _ of locks.election('e').observe({ signal: AbortSignal.timeout(200) }));
  },
};

const SERVERS = {
  PostgreSQL: {
    commands: postgresCommands,
    start: startPostgres,
    countConnections: (url: string) =>
      Number(
        ask(
          'psql',
          url,
          '-XAtc',
          "select count(*) - 1 from pg_stat_activity where backend_type = 'client backend'",
        ),
      ),
  },
  Redis: {
    commands: ['redis-server', 'redis-cli'],
    start: startRedis,
    countConnections: (url: string) =>
      ask('redis-cli', '-u', url, 'client', 'list').split('\n').length - 1,
  },
};

for (const [name, { commands, start, countConnections }] of Object.entries(SERVERS)) {
  describe.skipIf(!installed(...commands))(`a function on ${name}`, () => {
    let server: Awaited<ReturnType<typeof start>>;
    const count = () => countConnections(server.url);
    beforeAll(async () => {
      server = await start();
    });
    afterAll(() => server.stop());

    test.each(Object.entries(CALLS))(
      "doesn't hold a lock or a connection after %s",
      async (_, call) => {
        await using locks = await connect(server.url);
        await call(locks);
        expectWhileFrozen(count, 0);
        await pause(150);
        expectWhileFrozen(count, 0);
        expect((await locks.tryWithLock('a', () => {})).ran).toBe(true);
      },
    );

    test('keeps its connection while another request holds a lock', async () => {
      await using locks = await connect(server.url);
      await using grant = await locks.acquire('b');
      await CALLS.run!(locks);
      expect(count()).toBeGreaterThan(0);
      expect(grant.held).toBe(true);
    });

    test('control: a server keeps its connection', async () => {
      await using locks = await connect(server.url, { serverless: false });
      await CALLS.run!(locks);
      expect(count()).toBeGreaterThan(0);
    });
  });
}

test.skipIf(!installed(...SERVERS.Redis.commands))(
  "holdfast/redlock doesn't keep a connection open",
  async () => {
    await using server = await startRedis();
    // The user's own connection would be counted too.
    const redlock = new Redlock([new Redis(server.url, { lazyConnect: true })], { retryCount: -1 });
    const use = () => redlock.using(['a'], 10_000, () => pause(300));
    for (const call of [use, use, () => Promise.all([use(), use(), use()])]) {
      await call();
      expectWhileFrozen(() => SERVERS.Redis.countConnections(server.url), 0);
    }
    await redlock.quit();
  },
);

describe.skipIf(!installed(...postgresCommands))('holdfast in a serverless function', () => {
  let server: Postgres;
  beforeAll(async () => {
    server = await startPostgres();
  });
  afterAll(() => server.stop());
  const work = (tx: pg.PoolClient) => tx.query('select 1').then(() => 1);

  async function open(options: PostgresHoldfastOptions = {}) {
    const pool = new pg.Pool({ connectionString: server.url }).on('error', () => {});
    const log = vi.fn();
    const holdfast = await createHoldfast(pool, { log, namespace: `${randomUUID()}/`, ...options });
    onTestFinished(() => holdfast.close().then(() => pool.end()));
    const expectOnlyPool = () =>
      expectWhileFrozen(() => SERVERS.PostgreSQL.countConnections(server.url), pool.totalCount);
    return { holdfast, pool, log, expectOnlyPool };
  }

  test('leaves only idle pool connections, even when a sweep is due', async () => {
    // Without `markRetention`, no marks are swept.
    const { holdfast, pool, expectOnlyPool } = await open({ markRetention: '1h' });
    for (const call of [
      () => holdfast.withLock('a', work),
      () => holdfast.withLock('a', work, { ttl: '20s' }),
      () => holdfast.withIdempotencyKey('a', work),
      () => holdfast.effect('a', async () => 1),
    ]) {
      await call();
      expect([pool.idleCount, pool.waitingCount]).toEqual([pool.totalCount, 0]);
      expectOnlyPool();
    }
  });

  test.each([
    ["doesn't claim other processes' jobs", undefined, ['own']],
    ["control: a server claims other processes' jobs", false, ['other', 'own']],
  ])('%s', async (_, serverless, expected) => {
    const { holdfast, log } = await open({ serverless });
    const ids: string[] = [];
    await holdfast.defineJob('a').enqueue(undefined, { id: 'other' });
    // The job runs longer than the polling interval.
    const jobs = holdfast.defineJob('a', (_, job) => pause(1_500, ids.push(job.id)));
    await jobs.enqueueAndWait(undefined, { id: 'own' });
    await expect.poll(() => ids.sort(), { timeout: NOTICE_MS_MAX }).toEqual(expected);
    expect(log.mock.calls.join().includes('{ worker: false }')).toBe(serverless !== false);
  });

  test.each(['alone', 'in a job'])(
    'a canceled effect saves its response before it rejects: %s',
    async (where) => {
      const { holdfast } = await open();
      const stop = new AbortController();
      const { signal } = stop;
      const call = (): Promise<number> => {
        stop.abort();
        return pause(300, 7);
      };
      const jobs = holdfast.defineJob('a', (_, job) => job.effect('pay', call));
      const paying =
        where === 'alone'
          ? holdfast.effect('pay', call, { signal })
          : jobs.enqueueAndWait(undefined, { id: 'a', signal });
      await expect(paying).rejects.toMatchObject({ code: 'cancelled' });
      expect(await holdfast.effects.get('pay')).toMatchObject({ state: 'completed' });
    },
  );

  test("a job that fails while its effect is running saves the effect's response first", async () => {
    const { holdfast } = await open();
    const failure = Promise.withResolvers<never>();
    const call = (): Promise<number> => {
      failure.reject(new Error('own'));
      return pause(300, 7);
    };
    // With retries, `enqueueAndWait` would continue with the next attempt.
    const jobs = holdfast.defineJob(
      'a',
      (_, job) => Promise.all([job.effect('pay', call), failure.promise]),
      {
        retries: 0,
      },
    );
    await expect(jobs.enqueueAndWait(undefined, { id: 'a' })).rejects.toMatchObject({
      code: 'job-failed',
    });
    expect(await holdfast.effects.get('pay')).toMatchObject({ state: 'completed' });
  });

  test('waits for an atMostOnce job to finish, even if the caller aborts', async () => {
    const { holdfast } = await open();
    const stop = new AbortController();
    const jobs = holdfast.defineJob(
      'a',
      () =>
        pause(100)
          .then(() => stop.abort())
          .then(() => pause(CLEANUP_MS_MAX + 300, 7)),
      { atMostOnce: true },
    );
    await expect(
      jobs.enqueueAndWait(undefined, { id: 'a', signal: stop.signal }),
    ).rejects.toThrow();
    expect(await jobs.get('a')).toMatchObject({ state: 'completed' });
  });

  test('refuses to start a worker or a schedule', async () => {
    const { holdfast } = await open();
    expect(() => holdfast.defineJob('a', () => {}, { worker: true })).toThrow('worker: false');
    expect(() => holdfast.schedule('b', '0 2 * * *', work)).toThrow('awaits holdfast.runDueJobs()');
  });

  test('hands a job back to the queue when its last caller gives up', async () => {
    const { holdfast } = await open();
    const hasCommitted = Promise.withResolvers<AbortSignal>();
    const jobs = holdfast.defineJob(
      'a',
      async (_, job) => {
        if (job.checkpoint) return job.checkpoint;
        await job.saveCheckpoint(50, work);
        hasCommitted.resolve(job.signal);
        return await once(job.signal, 'abort');
      },
      { initialCheckpoint: 0 },
    );
    const stop = new AbortController();
    const running = jobs.enqueueAndWait(undefined, { id: 'a', signal: stop.signal });
    const signal = await hasCommitted.promise;
    await expect(jobs.enqueueAndWait(undefined, { id: 'a', waitTimeout: 300 })).rejects.toThrow();
    expect(signal.aborted).toBe(false);
    stop.abort();
    await expect(running).rejects.toMatchObject({ code: 'cancelled' });
    expect(await jobs.get('a')).toMatchObject({ state: 'waiting', crashes: 0 });
    expect(await jobs.enqueueAndWait(undefined, { id: 'a' })).toBe(50);
  });
});
