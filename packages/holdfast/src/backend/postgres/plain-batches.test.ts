/** Tests the fast path: what it flushes, what a crash can undo, and when it falls back. */
import { describe, expect, onTestFinished, test } from 'vitest';
import {
  connectPg,
  countingPool,
  hasPostgres,
  lockRequest,
  openSession,
  ROUTES,
  startClient,
  usePostgres,
} from '#support/postgres-backend.ts';
import {
  loseStandby,
  startPgBouncer,
  startPostgres,
  whileCancellingWaits,
} from '#support/servers/postgres.ts';
import { eventually, within } from '#support/waiting.ts';
import { sleep } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { LIMITS, type Operation } from '../contract.ts';
import { open } from './open.ts';

const release = (id: number): Operation => ({ type: 'release', id });

describe.skipIf(!hasPostgres)('simple lock requests and releases on PostgreSQL', () => {
  const { servers, sql, urlFor } = usePostgres();

  test("a retried batch gets the same results, even though they weren't stored", async () => {
    const { pool, queries } = countingPool(servers.direct.url);
    await using backend = await open(pool);
    const session = await openSession(backend);
    await session.apply(lockRequest(1, 'repeat/old'));
    const batch = [
      lockRequest(2, 'repeat/a'),
      lockRequest(3, 'repeat/a'),
      lockRequest(4, 'repeat/a', { wait: false }),
      release(1),
    ];
    const results = await session.apply(...batch);
    expect(queries.slice(-2)).toEqual(['serve_plain', 'serve_plain']);
    expect(results.map(({ type }) => type)).toEqual(['requested', 'requested', 'busy', 'done']);
    expect(await session.repeat(...batch)).toEqual(results);
  });

  test("concurrent requests can't both get a lock, even if the default isolation is repeatable read", async () => {
    await sql(`create role careful superuser login;
      alter role careful set default_transaction_isolation = 'repeatable read'`);
    await using one = await open(urlFor('careful'));
    await using other = await open(urlFor('careful'));
    const sessions = [await openSession(one), await openSession(other)];
    const blocker = await connectPg(servers.direct.url);
    await blocker.query(`begin; select holdfast.lock_stripes('{careful}', 0, 0)`);
    const batches = sessions.map((session) =>
      session.apply(lockRequest(1, 'careful', { wait: false })),
    );
    await expect.poll(() => sql('select count(*) from pg_locks where not granted')).toBe('2');
    await blocker.query('rollback');
    const types = (await Promise.all(batches)).map(([result]) => result!.type);
    expect(types.sort()).toEqual(['busy', 'requested']);
  });

  test('a connection that has lost its prepared statement is replaced', async () => {
    const { pool } = countingPool(servers.direct.url);
    const connections: { query(sql: string): Promise<unknown> }[] = [];
    pool.on('connect', (client) => connections.push(client));
    const locker = await startClient(pool);
    await locker.withLock('prepared', () => {});
    await connections[0]!.query('deallocate all');
    await locker.withLock('prepared', () => {}, { waitTimeout: '2s' });
  });

  test('tokens follow the clock, even after undetected data loss', async () => {
    await using backend = await open(servers.direct.url, { schema: 'clock' });
    const session = await openSession(backend);
    await session.apply(lockRequest(1, 'a'));
    await sql('delete from clock.stripe; delete from clock.lock_request');
    const present = Number(await sql('select clock.clock_token()'));
    const [result] = await session.apply(lockRequest(2, 'a'));
    expect((result as { token: number }).token).toBeGreaterThan(present);
  });

  test('never grants a lock to an expired session or one from an earlier epoch', async () => {
    await using backend = await open(servers.direct.url, { schema: 'ended' });
    for (const change of [`deadline set expires = now()`, `meta set incarnation = ''`]) {
      const session = await openSession(backend);
      await sql(`update ended.${change}`);
      await expect(session.apply(lockRequest(1, 'a'))).rejects.toMatchObject({
        code: 'session-lost',
      });
    }
  });

  test("a change stream that opens while a batch is uncommitted still sees the batch's lock request", async () => {
    await using backend = await open(servers.direct.url);
    const { id } = await openSession(backend);
    const batch = await connectPg(servers.direct.url);
    await batch.query(
      `begin; select holdfast.apply_plain('${id}', 1, '1000', 'w', '{1}', '{followed}')`,
    );
    const stream = backend.followHolders('followed', AbortSignal.timeout(5_000));
    const first = stream[Symbol.asyncIterator]().next();
    await sleep(systemClock, 200);
    await batch.query('commit');
    expect((await first).value).toHaveLength(1);
  });

  test.each(ROUTES)(
    "a release doesn't wait for the synchronous standby unless it hands the lock to a waiter (%s)",
    async (route) => {
      const settings = { synchronous_commit: 'off', client_min_messages: 'error' };
      await using server = await startPostgres({ settings });
      await using pooler = route === 'pooled' ? await startPgBouncer(server) : undefined;
      await using backend = await open((pooler ?? server).url);
      const [holder, other, trier] = [
        await openSession(backend),
        await openSession(backend),
        await openSession(backend),
      ];
      await holder.apply(lockRequest(1, 'alone'), lockRequest(2, 'awaited'));
      await other.apply(lockRequest(1, 'awaited'));
      await loseStandby(server);
      await backend.status();
      expect(await within(holder.apply(release(1)), 'the release')).toEqual([{ type: 'done' }]);
      for (const [session, operation] of [
        [holder, release(2)],
        [other, lockRequest(2, 'free')],
        [trier, lockRequest(1, 'free', { wait: false })],
      ] as const) {
        for (let copy = 0; copy < 2; copy++) {
          await expect(whileCancellingWaits(server, session.apply(operation))).rejects.toThrow(
            'synchronous standby',
          );
        }
      }
    },
  );

  test.each(['batch', 'renewal'])(
    'releases that were lost in a server crash are sent again with the next %s',
    async (next) => {
      let server = await startPostgres({ settings: { wal_writer_delay: '10s' } });
      onTestFinished(() => server.stop());
      await using backend = await open(server.url);
      const session = await openSession(backend);
      const { epoch } = await backend.status();
      const names = async () =>
        (await server.psql(`select string_agg(name, '' order by name) from holdfast.lock_request`))
          .stdout;
      await session.apply(lockRequest(1, 'a'), lockRequest(2, 'b'), lockRequest(3, 'c'));
      // These background processes would flush the write-ahead log, leaving nothing for the crash
      // to undo.
      const writers = await server.psql(`select pid from pg_stat_activity
      where backend_type in ('walwriter', 'background writer')`);
      const pids = writers.stdout.split('\n').map(Number);
      for (const pid of pids) process.kill(pid, 'SIGSTOP');
      try {
        await session.apply(release(1));
        await session.apply(release(2));
      } finally {
        for (const pid of pids) process.kill(pid, 'SIGKILL');
      }
      await server.kill();
      server = await server.restart();
      expect(await names()).toBe('abc');

      const send = () =>
        next === 'batch' ? session.apply(lockRequest(4, 'd')) : backend.renew(session.id);
      await eventually(
        () =>
          send().then(
            () => true,
            () => false,
          ),
        'an answer',
      );
      expect(await names()).toBe(next === 'batch' ? 'cd' : 'c');
      await session.apply(release(3));
      expect((await backend.status()).epoch).toBe(epoch);
    },
  );

  test("a session with 30,000 locks doesn't exhaust a low `max_locks_per_transaction`", {
    timeout: 120_000,
  }, async () => {
    await using server = await startPostgres({
      settings: { max_connections: 10, max_locks_per_transaction: 10 },
    });
    const client = await startClient(server.url, { ttl: '10m' });
    const names = (at: number) => Array.from({ length: LIMITS.names }, (_, one) => `${at}/${one}`);
    await Promise.all(
      Array.from({ length: 940 }, (_, at) => client.acquire(names(at), { waitTimeout: '60s' })),
    );
    await server.psql('update holdfast.deadline set expires = now()');
    await (await startClient(server.url)).acquire('0/0', { waitTimeout: '30s' });
    expect((await server.psql('select count(*) from holdfast.lock_request')).stdout).toBe('1');
  });

  test("logging who holds a lock doesn't read its waiters", async () => {
    const client = await startClient(servers.direct.url);
    const { backend } = client;
    const read = backend.queues.bind(backend);
    const seen: number[][] = [];
    backend.queues = async (query, signal) => {
      const page = await read(query, signal);
      seen.push(...page.items.map(({ holders, waiters }) => [holders.length, waiters.length]));
      return page;
    };
    await client.acquire('logged');
    client.acquire('logged').catch(() => {});
    await eventually(() => seen.length > 0, 'the read');
    expect(seen).toEqual([[1, 0]]);
  });
});
