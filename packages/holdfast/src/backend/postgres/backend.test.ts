/** Tests PostgreSQL-specific failures, and the backend's SQL views. */
import pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';
import {
  hasPooler,
  hasPostgres,
  openSession,
  put,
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
import { startProxy } from '#support/servers/proxy.ts';
import { clockWithoutTimeouts, eventually, within } from '#support/waiting.ts';
import type { Backend } from '../contract.ts';
import { toHoldfastError } from './faults.ts';
import { open } from './open.ts';

test.each([
  ['40P01', 'unavailable', 'rejected'],
  ['25006', 'unavailable', 'rejected'],
  ['57014', 'unavailable', 'unknown'],
  ['53100', 'unavailable', 'unknown'],
  ['EPIPE', 'unavailable', 'unknown'],
  ['42601', 'internal', 'unknown'],
])('maps the error %s to the code %s and the outcome %s', (state, code, outcome) => {
  const error = Object.assign(new Error('failed'), { code: state });
  expect(toHoldfastError(error, true)).toMatchObject({ code, outcome });
  expect(toHoldfastError(error, false).outcome).toBe('rejected');
});

function follow(backend: Backend, prefix: string) {
  const updates = backend
    .followRecords(prefix, new AbortController().signal)
    [Symbol.asyncIterator]();
  return async () => (await updates.next()).value;
}

describe.skipIf(!hasPostgres)('the PostgreSQL backend', () => {
  const { servers, sql, urlFor } = usePostgres();

  async function beginTransaction(statement: string): Promise<() => Promise<unknown>> {
    const client = new pg.Client(servers.direct.url);
    await client.connect();
    onTestFinished(() => client.end());
    await client.query(`begin; ${statement}`);
    return () => client.query('commit');
  }

  test('a blocked batch times out without delaying renewals, and can be retried', async () => {
    await using backend = await open(servers.direct.url);
    const session = await openSession(backend);
    await backend.renew(session.id);
    const commit = await beginTransaction(`select holdfast.lock_stripes('{blocked}', 0, 0)`);
    const blocked = session.apply(put('blocked', 'x')).catch((error) => error);
    expect(await Promise.race([blocked, backend.renew(session.id)])).toBeUndefined();
    expect(await blocked).toMatchObject({ code: 'unavailable', cause: { code: '55P03' } });
    await commit();
    expect(await session.apply(put('blocked', 'x'))).toMatchObject([{ type: 'written' }]);
  });

  test("a rejected operation doesn't affect the other operations in its batch", async () => {
    await using backend = await open(servers.direct.url);
    await sql(`alter table holdfast.record add check (key <> 'bad')`);
    const results = await (await openSession(backend)).apply(
      put('a', ''),
      put('bad', ''),
      put('b', ''),
    );
    expect(results.map(({ type }) => type)).toEqual(['written', 'rejected', 'written']);
  });

  test.skipIf(!hasPooler)(
    "a change stream doesn't miss a write that commits out of order",
    async () => {
      await using backend = await open(servers.pooled.url);
      const next = follow(backend, 'order/');
      await next();
      const commit = await beginTransaction(
        `insert into holdfast.record values ('order/slow', '', 1)`,
      );
      await (await openSession(backend)).apply(put('order/quick', ''));
      expect(await next()).toMatchObject({ isWhole: false, records: [{ key: 'order/quick' }] });
      await commit();
      expect(await next()).toMatchObject({ isWhole: false, records: [{ key: 'order/slow' }] });
    },
  );

  test('a change stream reloads all records if it missed a deletion', async () => {
    await using backend = await open(servers.direct.url);
    const session = await openSession(backend);
    await session.apply(put('gone/a', ''));
    const next = follow(backend, 'gone/');
    await next();
    await session.apply(put('gone/a', null));
    await sql(`update holdfast.tombstone set at = at - interval '1 hour'; select holdfast.tidy()`);
    expect(await next()).toMatchObject({ isWhole: true, records: [] });
  });

  test("an expired session can't be renewed, even if it hasn't been removed yet", async () => {
    await using backend = await open(servers.direct.url);
    const { id } = await openSession(backend);
    await sql(`update holdfast.deadline set expires = now() where session = '${id}'`);
    await expect(backend.renew(id)).rejects.toMatchObject({ code: 'session-lost' });
  });

  test('setting the clock back never extends a session beyond one TTL or lowers a token', async () => {
    const options = { backend: { schema: 'clock' } };
    const holder = await startClient(servers.direct.url, options);
    const { token } = await holder.acquire('a', { ttl: '10m' });
    await sql(`update clock.deadline set ttl = '100 ms', renewed = now() + '1 day', expires = now() + '1 day';
      create or replace function clock.clock_token() returns bigint language sql as 'select 1::bigint'`);
    const next = await (await startClient(servers.direct.url, options)).acquire('a', {
      waitTimeout: '10s',
    });
    expect(next.token).toBeGreaterThan(token);
  });

  test('replaces a connection that has become read-only, as after a switchover', async () => {
    await (await open(servers.direct.url)).close();
    await sql(
      'create role demoted superuser login; alter role demoted set default_transaction_read_only = on',
    );
    await using backend = await open(urlFor('demoted'));
    await sql('alter role demoted reset all');
    await expect(backend.status()).rejects.toMatchObject({
      code: 'unavailable',
      outcome: 'rejected',
    });
    await backend.status();
  });

  test("an unresponsive connection is replaced, and doesn't block an abort or `close`", async () => {
    await using proxy = await startProxy(servers.direct.port);
    const backend = await open(`postgres://postgres@127.0.0.1:${proxy.port}/postgres`, {
      clock: clockWithoutTimeouts,
    });
    proxy.silence();
    await expect(backend.status(AbortSignal.timeout(50))).rejects.toMatchObject({
      code: 'deadline-exceeded',
    });
    await within(backend.status(), 'a new connection');
    proxy.silence();
    const calls = [backend.status(), backend.status()].map((call) =>
      call.catch(({ code }) => code),
    );
    await backend.close();
    expect(await Promise.all(calls)).toEqual(['closed', 'closed']);
  });

  test('killing server processes never loses an acknowledged write or applies one twice', async () => {
    const counter = (await startClient(`${servers.direct.url}?application_name=victim`)).counter(
      'kills',
    );
    let [kills, additions] = [0, 0];
    const killing = eventually(async () => {
      kills += Number(
        await sql(
          `select count(pg_terminate_backend(pid)) from pg_stat_activity where application_name = 'victim'`,
        ),
      );
      const before = additions;
      await eventually(() => kills >= 8 || additions > before, 'an addition');
      return kills >= 8;
    }, 'the kills');
    while (kills < 8) expect(await counter.add()).toBe(BigInt(++additions));
    await killing;
  });

  test('retries do not use up the connections while the synchronous standby is down', async () => {
    const server = await startPostgres();
    onTestFinished(() => server.stop());
    const client = await startClient(server.url, { ttl: '1s' });
    await client.backend.status();
    await loseStandby(server);
    await expect(client.acquire('a', { waitTimeout: '3s' })).rejects.toMatchObject({
      code: 'unavailable',
    });
    const stuck = await server.psql(
      "select count(*) from pg_stat_activity where wait_event = 'SyncRep'",
    );
    expect(stuck.stdout).toBe('1');
  });

  test('never acknowledges a batch or its retry without the synchronous standby, regardless of settings', async () => {
    const server = await startPostgres({
      settings: {
        synchronous_commit: 'off',
        statement_timeout: '2s',
        client_min_messages: 'error',
      },
    });
    onTestFinished(() => server.stop());
    await using backend = await open(server.url);
    const session = await openSession(backend);
    await loseStandby(server);
    for (let copy = 0; copy < 2; copy++) {
      await expect(session.apply(put('k', ''))).rejects.toMatchObject({
        code: 'unavailable',
        outcome: 'unknown',
      });
    }
  });

  test.each(ROUTES)(
    "a batch isn't acknowledged if its wait for the synchronous standby is canceled (%s)",
    async (route) => {
      const server = await startPostgres();
      onTestFinished(() => server.stop());
      const pooler = route === 'pooled' ? await startPgBouncer(server) : undefined;
      onTestFinished(() => pooler?.stop());
      await using backend = await open((pooler ?? server).url);
      const session = await openSession(backend);
      await loseStandby(server);
      for (let copy = 0; copy < 2; copy++) {
        await expect(
          whileCancellingWaits(server, session.apply(put('k', ''))),
        ).rejects.toMatchObject({
          code: 'unavailable',
          outcome: 'unknown',
          message: expect.stringContaining('synchronous standby'),
        });
      }
      await server.psql('alter system reset synchronous_standby_names');
      await server.psql('select pg_reload_conf()');
      expect(await session.apply(put('k', ''))).toMatchObject([{ type: 'written' }]);
    },
  );

  test('never acknowledges a new epoch without the standby, even on a retry', async () => {
    await using server = await startPostgres();
    await using backend = await open(server.url);
    const request = { after: (await backend.status()).epoch, above: 1_000 };
    await loseStandby(server);
    for (let copy = 0; copy < 2; copy++) {
      await expect(whileCancellingWaits(server, backend.beginEpoch(request))).rejects.toThrow(
        'synchronous standby',
      );
    }
  });

  test('the SQL views show holders, waiters, and schedules', async () => {
    const client = await startClient(servers.direct.url, {
      holder: 'me',
      backend: { schema: 'shown' },
    });
    const { token } = await client.acquire('a');
    client.acquire('a').catch(() => {});
    client.schedule('bills/new', '0 2 1 1 *', () => {});
    const shown = (query: string) => expect.poll(() => sql(query), { timeout: 10_000 });
    await shown(`select token, mode, holder from shown.holders where name = 'a'`).toBe(
      `${token}|exclusive|me`,
    );
    await shown('select name, position from shown.waiters').toBe('a|1');
    await shown(
      'select name, cron, next > now(), last_state is null from shown.lock_schedules',
    ).toBe('bills/new|0 2 1 1 *|t|t');
  });
});
