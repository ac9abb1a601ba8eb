/**
 * Tests that an application can't starve its locks of connections, and that a read-only role can't
 * forge a grant.
 */
import { describe, expect, test } from 'vitest';
import {
  connectPg,
  countingPool,
  hasPooler,
  hasPostgres,
  openSession,
  startClient,
  usePostgres,
} from '#support/postgres-backend.ts';
import { startPgBouncer } from '#support/servers/postgres.ts';
import { eventually, within } from '#support/waiting.ts';
import { ManualClock, sleep } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { open } from './open.ts';

describe.skipIf(!hasPostgres)('the connections of the PostgreSQL backend', () => {
  const { servers, sql, urlFor } = usePostgres();
  const backendsOf = (role: string) => `from pg_stat_activity where usename = '${role}'`;
  const expectConnections = (role: string, count: number) =>
    expect.poll(() => sql(`select count(*) ${backendsOf(role)}`)).toBe(String(count));

  async function createRole(role: string, limit = -1): Promise<string> {
    await (await open(servers.direct.url)).close();
    await sql(`create role ${role} login connection limit ${limit}; grant usage on schema holdfast to ${role};
      grant all on all tables in schema holdfast to ${role}`);
    return urlFor(role);
  }

  test('a client works even if it can only open one connection', async () => {
    const client = await startClient(await createRole('scarce', 1), { ttl: '1500ms' });
    const kept = await client.acquire('scarce/kept', { waitTimeout: '2s' });
    const other = await (await startClient(servers.direct.url)).acquire('scarce/awaited');
    const waiting = client.acquire('scarce/awaited');
    await sleep(systemClock, 2_000);
    await other.release();
    await within(waiting, 'the handoff', 2_000);
    expect(kept.held).toBe(true);
    await sql('alter role scarce connection limit 2');
    await expectConnections('scarce', 2);
  });

  test('opening a session fails with advice if no connection is available', async () => {
    const clock = new ManualClock();
    await using backend = await open(await createRole('refused'), { clock });
    await sql('alter role refused connection limit 0');
    await clock.advance(10_000);
    await expect(openSession(backend)).rejects.toMatchObject({
      code: 'unavailable',
      message: expect.stringContaining('Raise max_connections'),
    });
  });

  test('both connections stay open during a session, and close after it ends', async () => {
    const clock = new ManualClock();
    await using backend = await open(await createRole('kept'), { clock });
    const by = { holder: 'test', host: 'here', pid: 1 };
    const { id } = await backend.open({ ttlMs: 60_000, life: 'process', by, namespace: '' });
    for (let round = 0; round < 3; round++) {
      await clock.advance(40_000);
      expect(await sql(`select count(*) ${backendsOf('kept')}`)).toBe('2');
      await backend.renew(id);
    }
    await backend.end(id);
    await clock.advance(10_000);
    await expectConnections('kept', 0);
  });

  test("idle connections close even if a session that isn't tied to the process is still open", async () => {
    const clock = new ManualClock();
    await using backend = await open(await createRole('detached'), { clock });
    await openSession(backend);
    await clock.advance(10_000);
    await expectConnections('detached', 0);
  });

  test.each([
    ['first', 'asc'],
    ['second', 'desc'],
  ])(
    "a client that can't reopen its %s connection keeps working with the other one",
    async (role, order) => {
      const client = await startClient(await createRole(role), { ttl: '1500ms' });
      const kept = await client.acquire(`${role}/kept`);
      await sql(`alter role ${role} connection limit 1`);
      await sql(`select pg_terminate_backend(pid) from (select pid ${backendsOf(role)}
      order by backend_start ${order} limit 1) one`);
      await expectConnections(role, 1);

      const other = await (await startClient(servers.direct.url)).acquire(`${role}/awaited`);
      const waiting = client.acquire(`${role}/awaited`);
      await sleep(systemClock, 2_000);
      await other.release();
      await within(waiting, 'the handoff', 2_000);
      expect(kept.held).toBe(true);
    },
  );

  test.skipIf(!hasPooler)(
    'when transactions fill a pooler, locks survive with the direct URL or a dedicated pool',
    async () => {
      await using pooler = await startPgBouncer(servers.direct, { poolSize: 2 });
      const urls = [servers.direct.url, pooler.url.replace(/postgres$/, 'locks'), pooler.url];
      const clients = await Promise.all(urls.map((url) => startClient(url, { ttl: '1500ms' })));
      const grants = await Promise.all(clients.map((one, at) => one.acquire(`full/${at}`)));
      const application = [await connectPg(pooler.url), await connectPg(pooler.url)];
      await Promise.all(application.map((client) => client.query('select pg_sleep(2.5)')));
      expect(grants.map(({ held }) => held)).toEqual([true, true, false]);
      await Promise.all([
        ...clients.map((one) => one.close()),
        ...application.map((one) => one.end()),
      ]);
    },
  );

  test.skipIf(!hasPooler)('connect warns once behind a pooler', async () => {
    const lines: string[] = [];
    for (const route of ['direct', 'pooled'] as const) {
      const log = (level: string, text: string) => void lines.push(`${route} ${level} ${text}`);
      await (await startClient(servers[route].url, { log })).withLock('warned', () => {});
    }
    expect(lines).toEqual([expect.stringMatching(/^pooled warn .*direct URL/)]);
  });

  test("a read-only role can't grant or revoke a lock by sending a notification", async () => {
    const { pool, queries } = countingPool(servers.direct.url);
    const held = await (await startClient(servers.direct.url)).acquire('forged');
    let isGranted = false;
    const waiting = (await startClient(pool)).acquire('forged');
    void waiting.then(() => (isGranted = true));
    await eventually(() => queries.includes('notices'), 'the wait');
    await sql('create role reader login in role pg_read_all_data');
    await (await connectPg(urlFor('reader'))).query(`
      select pg_notify(channel, json_build_object('kind', 'session', 'topic', session, 'id', listed, 'notice',
        json_build_object('id', c.id, 'name', name, 'state', case state when 'held' then 'ended' else 'held' end))::text)
      from holdfast.lock_request c join holdfast.session s on s.id = c.session, unnest(array[c.id, null]) listed
      where name = 'forged'`);
    await sleep(systemClock, 300);
    expect([held.held, isGranted]).toEqual([true, false]);
    await held.release();
    await within(waiting, 'the handoff', 2_000);
  });
});
