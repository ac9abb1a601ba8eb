import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { installed } from '../../../test/support/servers/daemon.ts';
import {
  type PgBouncer,
  type Postgres,
  postgresCommands,
  startPgBouncer,
  startPostgres,
} from '../../../test/support/servers/postgres.ts';
import { startProxy } from '../../../test/support/servers/proxy.ts';
import { utf8 } from '../../base/bytes.ts';
import { HoldfastError } from '../../model/errors.ts';
import { NotSentError, sqlState } from './driver.ts';
import { faultOf } from './faults.ts';
import { open, openPostgresEngine } from './open.ts';

describe.skipIf(!installed(...postgresCommands, 'pgbouncer'))('pools of a real server', () => {
  let server: Postgres;
  let bouncer: PgBouncer;

  beforeAll(async () => {
    server = await startPostgres();
    bouncer = await startPgBouncer(server, { poolSize: 3 });
  });

  afterAll(async () => {
    await bouncer?.stop();
    await server?.stop();
  });

  test('a URL opens with the pg that is installed, and leaves no connection behind', async () => {
    const engine = await open(server.url, { direct: true, schema: 'by_url' });
    const before = (await engine.status()).header.revision;
    const { header } = await engine.txn({ success: [{ type: 'put', key: utf8('k') }] });
    expect(header.revision).toBe(before + 1);
    await engine.close();
    const count = `select count(*) from pg_stat_activity where application_name = 'holdfast'`;
    const left = async (): Promise<string> => (await server.psql(count)).stdout;
    await expect.poll(left, { timeout: 5_000 }).toBe('0');
  });

  test('a shared pool has a listener for errors until its last engine closes', async () => {
    const pool = new pg.Pool({ connectionString: server.url, connectionTimeoutMillis: 10_000 });
    const first = await openPostgresEngine({ pool, schema: 'listeners' });
    const second = await openPostgresEngine({ pool, schema: 'listeners' });
    await first.close();
    expect(pool.listenerCount('error')).toBe(1);
    await second.close();
    expect(pool.listenerCount('error')).toBe(0);
    await pool.end();
  });

  test('a connection that accepts no writes is replaced, as after a switchover', async () => {
    const pool = new pg.Pool({
      connectionString: server.url,
      max: 1,
      connectionTimeoutMillis: 10_000,
    });
    const engine = await openPostgresEngine({ pool, schema: 'read_only' });
    await pool.query('set default_transaction_read_only = on');
    await engine.txn({ success: [{ type: 'put', key: utf8('k') }] });
    await engine.close();
    await pool.end();
  });

  test('an outage in which connections get no answer does not use up the pool', async () => {
    const deaf = createServer(() => {}).listen(0, '127.0.0.1');
    await once(deaf, 'listening');
    const proxy = await startProxy(server.port);
    const connectionString = `postgres://postgres@127.0.0.1:${proxy.port}/postgres`;
    const pool = new pg.Pool({ connectionString, max: 2, connectionTimeoutMillis: 500 });
    const engine = await openPostgresEngine({ pool, schema: 'outage', callTimeout: 1_000 });
    proxy.target = (deaf.address() as AddressInfo).port;
    proxy.cut();
    for (let i = 0; i < 3; i++) {
      await expect(engine.range({ key: utf8('k') })).rejects.toBeInstanceOf(HoldfastError);
    }
    proxy.target = server.port;
    const works = async (): Promise<boolean> =>
      await engine.range({ key: utf8('k') }).then(
        () => true,
        () => false,
      );
    await expect.poll(works, { timeout: 10_000 }).toBe(true);
    await engine.close();
    await pool.end();
    await proxy.close();
    deaf.close();
  });

  test('nothing stays on a connection of a pooler: no setting, lock, listener or statement', async () => {
    const pool = new pg.Pool({
      connectionString: bouncer.url,
      max: 4,
      connectionTimeoutMillis: 10_000,
    });
    const engine = await openPostgresEngine({ pool, schema: 'traces' });
    await engine.txn({ success: [{ type: 'put', key: utf8('k') }] });
    await engine.range({ key: utf8('k') });
    const state = await pool.query(
      `select current_setting('statement_timeout') as timeout,
        current_setting('enable_seqscan') as plan,
        (select count(*)::int from pg_locks where locktype = 'advisory') as locks,
        (select count(*)::int from pg_listening_channels()) as channels,
        (select count(*)::int from pg_prepared_statements) as statements`,
    );
    expect(state.rows[0]).toEqual({
      timeout: '0',
      plan: 'on',
      locks: 0,
      channels: 0,
      statements: 0,
    });
    await engine.close();
    await pool.end();
  });
});

test('a pool with one connection is refused if `LISTEN` would take it', async () => {
  const pool = new pg.Pool({ max: 1, connectionTimeoutMillis: 5_000 });
  const opening = openPostgresEngine({ pool, direct: true });
  await expect(opening).rejects.toThrow('set its max');
  await pool.end();
});

test('a pool that would wait for ever for a connection is refused', async () => {
  const [endless, limited] = [new pg.Pool(), new pg.Pool({ connectionTimeoutMillis: 5_000 })];
  for (const connection of [{ pool: endless }, { pool: limited, direct: endless }]) {
    const opening = openPostgresEngine(connection);
    await expect(opening).rejects.toThrow('new Pool({ connectionTimeoutMillis: 5_000, … })');
  }
  await Promise.all([endless.end(), limited.end()]);
});

describe('what a failure means', () => {
  const withCode = (code: string): Error => Object.assign(new Error(code), { code });

  test('a system error code is not treated as an SQLSTATE', () => {
    expect(sqlState(withCode('40001'))).toBe('40001');
    for (const code of ['EPIPE', 'ECONNRESET', 'CONNECTION_CLOSED']) {
      expect(sqlState(withCode(code))).toBeUndefined();
    }
  });

  test.each([
    ['40001', false, true],
    ['40P01', false, true],
    ['57014', true, true],
    ['55P03', false, true],
    ['25006', false, true],
    ['57P01', true, true],
    ['57P02', true, true],
    ['08006', true, true],
    ['ECONNRESET', true, true],
    ['53100', false, false],
    ['42501', false, false],
    ['22P02', false, false],
  ])('%s: applied perhaps %s, again %s', (code, mayBeApplied, canRetry) => {
    expect(faultOf(withCode(code))).toMatchObject({ mayBeApplied, canRetry });
  });

  test('a message that was not sent has the outcome "rejected"', () => {
    expect(faultOf(new NotSentError(withCode('ECONNRESET')))).toMatchObject({
      code: 'unavailable',
      mayBeApplied: false,
      canRetry: true,
    });
  });
});
