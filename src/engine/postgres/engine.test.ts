import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import pg from 'pg';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { compareWithModel, describeComparison } from '../../../test/suites/kv/random-histories.ts';
import { installed } from '../../../test/support/servers/daemon.ts';
import {
  PLANT_OPERATORS,
  type Postgres,
  postgresCommands,
  startPostgres,
} from '../../../test/support/servers/postgres.ts';
import { startProxy } from '../../../test/support/servers/proxy.ts';
import { type Bytes, text, utf8 } from '../../base/bytes.ts';
import { sleep } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { connect } from '../../client/client.ts';
import type { Kv } from '../../kv/contract.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { PutOperation } from '../../kv/model/transaction.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { PgClient, PgPool } from './driver.ts';
import { openPostgresEngine, open as openUrl, type PostgresOptions } from './open.ts';

const put = (key: Bytes, value = ''): PutOperation => ({ type: 'put', key, value: utf8(value) });

type Fate = 'pass' | 'lose-answer' | 'arrive-late' | 'stop-reading' | 'hang' | 'roll-back';

/** A pool that injects faults into batches of writes. */
class FaultyPool implements PgPool {
  readonly #pool: pg.Pool;
  /** Called for each batch of writes. */
  fate: () => Fate = () => 'pass';
  sent = 0;
  /** Delivers the batches that were reported as lost. */
  readonly late = new Set<() => Promise<unknown>>();

  constructor(pool: pg.Pool) {
    this.#pool = pool;
  }

  async connect(): Promise<PgClient> {
    const client = await this.#pool.connect();
    const query = async (sql: string): Promise<unknown> => {
      if (!sql.includes('.apply_v4(')) return client.query(sql);
      this.sent++;
      const fate = this.fate();
      if (fate === 'arrive-late') {
        this.late.add(() => this.#pool.query(sql));
        throw new Error('Connection terminated unexpectedly');
      }
      if (fate === 'roll-back') throw Object.assign(new Error('conflict'), { code: '40001' });
      if (fate === 'hang') return new Promise(() => {});
      const answer = client.query(sql);
      if (fate === 'stop-reading') streamOf(client).pause();
      await answer;
      if (fate === 'lose-answer') throw new Error('Connection terminated unexpectedly');
      return answer;
    };
    return {
      query,
      release: (destroy) => client.release(destroy),
      on: (event: string, listener: () => void) => client.on(event as 'end', listener),
      removeListener: (event, listener) => client.removeListener(event, listener),
    } as PgClient;
  }

  end = (): Promise<void> => this.#pool.end();
  on = (event: 'error' | 'connect', listener: (it: never) => void): unknown =>
    this.#pool.on(event as 'error', listener as () => void);
  removeListener = (event: string, listener: () => void): unknown =>
    this.#pool.removeListener(event as 'error', listener);
}

function streamOf(client: pg.PoolClient): Socket {
  return (client as unknown as { connection: { stream: Socket } }).connection.stream;
}

describe.skipIf(!installed(...postgresCommands))('the PostgreSQL engine', () => {
  let server: Postgres;
  let pool: pg.Pool;
  const opened: Kv[] = [];
  let schemas = 0;

  const open = async (options: PostgresOptions & { pool?: PgPool } = {}): Promise<Kv> => {
    const engine = await openPostgresEngine({ pool, ...options });
    opened.push(engine);
    return engine;
  };
  const freshSchema = (): string => `own_${++schemas}`;

  beforeAll(async () => {
    server = await startPostgres();
    pool = new pg.Pool({ connectionString: server.url, max: 20, connectionTimeoutMillis: 10_000 });
  });

  // Closes all engines, because an open engine keeps sending reads.
  afterEach(async () => {
    await Promise.all(opened.splice(0).map((engine) => engine.close()));
  });

  afterAll(async () => {
    await pool?.end();
    await server?.stop();
  });

  test('agrees with the model on random histories', async () => {
    const comparison = await compareWithModel({
      open: async () => {
        const engine = await open({ schema: freshSchema(), retainRevisions: 0 });
        return { engine, prefix: utf8('m/'), dispose: () => engine.close() };
      },
      histories: 12,
      length: 60,
      seed: 5,
      shrink: false,
    });
    expect(comparison.agreed, describeComparison(comparison)).toBe(true);
  });

  test('runs no operator that another role has created', async () => {
    await pool.query('create database planted');
    const connectionString = server.url.replace(/postgres$/, 'planted');
    const planted = new pg.Pool({ connectionString, connectionTimeoutMillis: 10_000 });
    await planted.query(PLANT_OPERATORS);
    const comparison = await compareWithModel({
      open: async () => {
        const engine = await open({ pool: planted, schema: freshSchema(), retainRevisions: 0 });
        return { engine, prefix: utf8('m/'), dispose: () => engine.close() };
      },
      histories: 2,
      length: 60,
      seed: 5,
      shrink: false,
    });
    await planted.end();
    expect(comparison.agreed, describeComparison(comparison)).toBe(true);
  });

  test('a write that may have been applied is reported as unknown and never sent again', async () => {
    const faulty = new FaultyPool(pool);
    const engine = await open({ pool: faulty, schema: freshSchema() });
    const key = utf8('k');
    for (const fate of ['lose-answer', 'arrive-late'] as const) {
      const before = faulty.sent;
      let other = false;
      faulty.fate = () => (other ? 'pass' : fate);
      const write = engine.txn({ success: [put(key, fate)] });
      await expect(write).rejects.toMatchObject({ code: 'unavailable', outcome: 'unknown' });
      other = true;
      await sleep(systemClock, 300);
      expect(faulty.sent).toBe(before + 1);
    }
    const kv = async (): Promise<string> => {
      const { value, version } = (await engine.range({ key })).kvs[0]!;
      return `${text(value)} ${version}`;
    };
    expect(await kv()).toBe('lose-answer 1');
    for (const arrive of faulty.late) await arrive();
    expect(await kv()).toBe('arrive-late 2');
  });

  test('a refused tryAcquire whose request arrives late does not take the lock', async () => {
    const schema = freshSchema();
    const faulty = new FaultyPool(pool);
    const holder = await connect(await open({ schema }));
    const late = await connect(await open({ pool: faulty, schema }));
    const grant = await holder.lock('x').acquire();
    await late.session();
    let isFirst = true;
    faulty.fate = () => {
      const fate = isFirst ? 'arrive-late' : 'pass';
      isFirst = false;
      return fate;
    };
    expect(await late.lock('x').tryAcquire()).toBeUndefined();
    await grant.release();
    expect(faulty.late.size).toBe(1);
    for (const arrive of faulty.late) await arrive();
    const next = await holder.lock('x').tryAcquire();
    expect(next).toBeDefined();
    await Promise.all([holder.close(), late.close()]);
  });

  test('a dead connection does not hold up the writes that follow', async () => {
    const faulty = new FaultyPool(pool);
    const engine = await open({ pool: faulty, schema: freshSchema() });
    let isFirst = true;
    faulty.fate = () => {
      const fate = isFirst ? 'hang' : 'pass';
      isFirst = false;
      return fate;
    };
    const settled: string[] = [];
    const write = async (name: string): Promise<void> => {
      await engine.txn({ success: [put(utf8(name))] }).catch(() => {});
      settled.push(name);
    };
    const first = write('first');
    while (isFirst) await sleep(systemClock, 5);
    await Promise.all([first, write('second')]);
    expect(settled).toEqual(['second', 'first']);
  });

  test('a write that the database rolled back is sent again', async () => {
    const schema = freshSchema();
    const engine = await open({ schema, callTimeout: 2_000 });
    const key = utf8('k');
    const blocker = new pg.Client({ connectionString: server.url });
    await blocker.connect();
    await blocker.query(`begin; select * from ${schema}.meta for update`);
    const write = engine.txn({ success: [put(key)] });
    await sleep(systemClock, 1_200);
    await blocker.end();
    await expect(write).resolves.toMatchObject({ succeeded: true });
    expect((await engine.range({ key })).kvs[0]?.version).toBe(1);
  });

  test('a write that was aborted between two attempts is not sent again with the others', async () => {
    const faulty = new FaultyPool(pool);
    const engine = await open({ pool: faulty, schema: freshSchema() });
    faulty.fate = () => 'roll-back';
    const aborting = new AbortController();
    const aborted = engine.txn({ success: [put(utf8('a'))] }, { signal: aborting.signal });
    const other = engine.txn({ success: [put(utf8('b'))] });
    while (faulty.sent < 2) await sleep(systemClock, 1);
    aborting.abort();
    await expect(aborted).rejects.toMatchObject({ code: 'cancelled', outcome: 'rejected' });
    faulty.fate = () => 'pass';
    await other;
    expect((await engine.range({ key: utf8('a') })).count).toBe(0);
  });

  test('a client that stops reading a long answer does not hold up the others', async () => {
    const schema = freshSchema();
    const other = await open({ schema });
    const key = utf8('long/0');
    const all = prefixRange(utf8('long/'));
    // More than fits into the buffers of a connection.
    for (let i = 0; i < 3; i++) {
      await other.txn({ success: [put(utf8(`long/${i}`), 'x'.repeat(1_400_000))] });
    }
    // Without a change, then with one.
    for (const version of [5, 1]) {
      const faulty = new FaultyPool(pool);
      const engine = await open({ pool: faulty, schema, callTimeout: 60_000 });
      faulty.fate = () => 'stop-reading';
      const stuck = engine.txn({
        compare: [{ key, target: 'version', result: '=', value: version }],
        success: [{ type: 'delete', ...all, prevKv: true }],
        failure: [{ type: 'range', ...all }],
      });
      stuck.catch(() => {});
      while (faulty.sent === 0) await sleep(systemClock, 5);
      await other.txn({ success: [put(utf8('a'))] });
      await engine.close();
      await expect(stuck).rejects.toMatchObject({ code: 'closed', outcome: 'unknown' });
    }
    expect((await other.range(all)).count).toBe(0);
  });

  test('an authority that cannot be reached is unavailable, and nothing happened', async () => {
    const closed = new pg.Pool({
      connectionString: 'postgres://postgres@127.0.0.1:1/postgres',
      connectionTimeoutMillis: 10_000,
    });
    const none = openPostgresEngine({ pool: closed, callTimeout: 400 });
    await expect(none).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
    await closed.end();
  });

  test('every call obeys its signal, and close waits for nothing, while the database is silent', async () => {
    const proxy = await startProxy(server.port);
    const url = `postgres://postgres@127.0.0.1:${proxy.port}/postgres`;
    const engine = await openUrl(url, { schema: freshSchema(), direct: true });
    await engine.txn({ success: [put(utf8('a'))] });
    const deaf = createServer(() => {}).listen(0, '127.0.0.1');
    await once(deaf, 'listening');
    proxy.target = (deaf.address() as AddressInfo).port;
    proxy.silence();
    const calls: ((signal: AbortSignal) => Promise<unknown>)[] = [
      (signal) => engine.txn({ success: [put(utf8('b'))] }, { signal }),
      (signal) => engine.range({ key: utf8('b') }, { signal }),
      (signal) => engine.grantLease({ ttlMs: 1_000 }, { signal }),
      (signal) => engine.raiseEra(1, { signal }),
      (signal) => openUrl(url, { signal }),
    ];
    const aborting = new AbortController();
    const running = calls.map((call) => call(aborting.signal));
    await sleep(systemClock, 50);
    const sinceMs = systemClock.now();
    aborting.abort();
    const errors = await Promise.all(running.map((call) => call.catch((error: unknown) => error)));
    for (const error of errors) expect(error).toMatchObject({ code: 'cancelled' });
    expect(systemClock.now() - sinceMs).toBeLessThan(500);
    await engine.close();
    expect(systemClock.now() - sinceMs).toBeLessThan(2_000);
    await proxy.close();
    deaf.close();
  });

  test('a refused request does not affect the others of its batch', async () => {
    const engine = await open({ schema: freshSchema() });
    const tooMuch = 2 ** 31 + 10;
    const odd = { key: utf8('a'), limit: 2 ** 70 };
    await engine.txn({ success: [put(utf8('a'))] });
    const [fine, strange] = await Promise.all([
      engine.txn({ success: [put(utf8('b'))] }),
      engine.range(odd),
      engine.txn({
        compare: [{ key: utf8('a'), target: 'version', result: '<', value: tooMuch }],
        success: [put(utf8('c'))],
      }),
    ]);
    expect(fine.succeeded).toBe(true);
    expect(strange.kvs).toHaveLength(1);
  });

  test('many engines add to one register without losing one addition', async () => {
    const schema = freshSchema();
    const engines = await Promise.all(Array.from({ length: 6 }, () => open({ schema })));
    const key = utf8('sum');
    await Promise.all(
      engines.flatMap((engine) =>
        Array.from({ length: 4 }, async () => {
          for (let done = 0; done < 10; ) {
            const { kvs } = await engine.range({ key });
            const value = kvs[0] ? Number(text(kvs[0].value)) : 0;
            const { succeeded } = await engine.txn({
              compare: [{ key, target: 'mod', result: '=', value: kvs[0]?.modRevision ?? 0 }],
              success: [put(key, `${value + 1}`)],
            });
            if (succeeded) done++;
          }
        }),
      ),
    );
    expect(text((await engines[0]!.range({ key })).kvs[0]!.value)).toBe('240');
  });

  test('a lease ends once and on time although its owner is gone', async () => {
    const schema = freshSchema();
    const [owner, ...others] = await Promise.all([1, 2, 3, 4].map(() => open({ schema })));
    const { id } = await owner!.grantLease({ ttlMs: 400 });
    const keys = ['x', 'y', 'z'].map((name) => utf8(`held/${name}`));
    const { header } = await owner!.txn({
      success: keys.map((key) => ({ type: 'put', key, lease: id })),
    });
    await owner!.close();
    const watch = others[0]!.watch({ ...prefixRange(utf8('held/')) });
    const { value } = await watch[Symbol.asyncIterator]().next();
    expect(value.events.map((event: { type: string }) => event.type)).toEqual(
      keys.map(() => 'delete'),
    );
    await sleep(systemClock, 200);
    expect((await others[1]!.range({ key: keys[0]! })).header.revision).toBe(header.revision + 1);
    await expect(others[2]!.keepAlive(id)).rejects.toMatchObject({ code: 'lease-not-found' });
  });

  test('a renewal of an expired lease fails even before a sweep', async () => {
    const schema = freshSchema();
    const engine = await open({ schema });
    const { id } = await engine.grantLease({ ttlMs: 60_000 });
    await engine.txn({ success: [{ type: 'put', key: utf8('k'), lease: id }] });
    await server.psql(`update ${schema}.leases set expires = clock_timestamp() - interval '1 ms'`);
    await expect(engine.keepAlive(id)).rejects.toMatchObject({ code: 'lease-not-found' });
    expect((await engine.range({ key: utf8('k') })).count).toBe(0);
  });

  test('a clock that was set back gives no lease more than one full TTL', async () => {
    const schema = freshSchema();
    const engine = await open({ schema });
    const { id } = await engine.grantLease({ ttlMs: 5_000 });
    await server.psql(
      `update ${schema}.leases set expires = expires + interval '1 hour';` +
        `update ${schema}.meta set clock = clock + interval '1 hour'`,
    );
    await engine.txn({ success: [put(utf8('a'))] });
    expect((await engine.leaseInfo(id)).remainingTtlMs).toBeLessThanOrEqual(5_000);
  });

  test('a restored store grants nothing until its era is raised', async () => {
    const schema = freshSchema();
    const engine = await open({ schema });
    const watch = engine.watch(prefixRange(utf8('')));
    await watch.created;
    for (let i = 0; i < 5; i++) await engine.txn({ success: [put(utf8('a'))] });
    await server.psql(
      `update ${schema}.meta set revision = 3; delete from ${schema}.log where revision > 3`,
    );
    const write = (): Promise<unknown> => engine.txn({ success: [put(utf8('b'))] });
    await expect(write()).rejects.toMatchObject({ code: 'era-regressed', outcome: 'rejected' });
    await expect(engine.range({ key: utf8('a') })).rejects.toMatchObject({
      code: 'era-regressed',
    });
    // Other clients continue to write. The store must stay refused here.
    const newcomer = await open({ schema });
    for (let i = 0; i < 9; i++) await newcomer.txn({ success: [put(utf8('n'))] });
    await expect(write()).rejects.toMatchObject({ code: 'era-regressed' });
    const told = async (): Promise<void> => {
      for await (const _ of watch);
    };
    await expect(told()).rejects.toMatchObject({ code: 'era-regressed' });

    const raised = await engine.raiseEra(0);
    expect(raised.era).toBe(1);
    await expect(write()).resolves.toMatchObject({ header: { era: 1 } });
  });

  test('a store that was replaced by another one is noticed', async () => {
    const schema = freshSchema();
    const engine = await open({ schema });
    await engine.txn({ success: [put(utf8('a'))] });
    await server.psql(`update ${schema}.meta set cluster = cluster + 1, revision = 1000`);
    await expect(engine.keepAlive(5n)).rejects.toMatchObject({ code: 'era-regressed' });
    await engine.raiseEra(3);
    expect((await engine.status()).header.era).toBe(3);
    await server.psql(`update ${schema}.meta set cluster = cluster + 1, era = 0, revision = 5`);
    // The era is raised first, and must still be above all that this client has seen.
    expect((await engine.raiseEra(1)).era).toBe(4);
  });

  test('processes that start together make one schema, and none of another format is touched', async () => {
    const schema = freshSchema();
    const all = await Promise.all(Array.from({ length: 8 }, () => open({ schema })));
    const ids = await Promise.all(all.map(async (engine) => (await engine.status()).clusterId));
    expect(new Set(ids).size).toBe(1);
    await server.psql(`update ${schema}.meta set format = 99`);
    await expect(open({ schema })).rejects.toMatchObject({ code: 'unsupported' });
    await server.psql(`update ${schema}.meta set format = 1`);
    await expect(open({ schema })).rejects.toMatchObject({ code: 'unsupported' });
    await expect(open({ schema: 'No"Good' })).rejects.toMatchObject({ code: 'invalid-argument' });
  });

  test('writes do not update the row that they lock, because a long transaction would keep each version', async () => {
    const schema = freshSchema();
    const engine = await open({ schema });
    const version = async (): Promise<string> =>
      (await pool.query<{ ctid: string }>(`select ctid from ${schema}.meta`)).rows[0]!.ctid;
    const versions = new Set<string>();
    const sinceMs = systemClock.now();
    for (let i = 0; i < 60; i++) {
      await engine.txn({ success: [put(utf8(`k${i}`))] });
      versions.add(await version());
    }
    // One update for each half second, which records the clock.
    expect(versions.size).toBeLessThanOrEqual(2 + (systemClock.now() - sinceMs) / 500);
    expect(versions.size).toBeLessThan(50);
  });

  test('old history is removed automatically, and the newest state stays', async () => {
    const schema = freshSchema();
    const engine = await open({ schema, retainRevisions: 100 });
    for (let i = 0; i < 200; i++) await engine.txn({ success: [put(utf8(`k${i % 7}`), `${i}`)] });
    const rows = async (): Promise<number> =>
      Number((await server.psql(`select count(*) from ${schema}.log`)).stdout);
    const endMs = systemClock.now() + 5_000;
    while ((await rows()) > 160 && systemClock.now() < endMs) await sleep(systemClock, 20);
    expect(await rows()).toBeLessThanOrEqual(160);
    expect((await engine.range(prefixRange(utf8('k')))).count).toBe(7);
  });

  test('backends that are killed cost no acknowledged write and apply none twice', async () => {
    const engine = await open({ schema: freshSchema() });
    const key = utf8('k');
    let over = false;
    const killing = (async () => {
      for (let i = 0; i < 10; i++) {
        // Kills only the backends of the engines, and not its own.
        await server.psql(
          `select pg_terminate_backend(pid) from pg_stat_activity where pid <> pg_backend_pid()` +
            ` and backend_type = 'client backend' and query like '%_v4%'`,
        );
        await sleep(systemClock, 40);
      }
      over = true;
    })();
    let version = 0;
    const outcomes = new Set<string>();
    while (!over || version < 10) {
      const write = engine.txn({ success: [put(key), { type: 'range', key }] });
      const outcome = await write.then(
        () => 'applied',
        (error: HoldfastError) => error.outcome,
      );
      outcomes.add(outcome);
      const found = (await engine.range({ key })).kvs[0]?.version ?? 0;
      if (outcome === 'unknown') expect([version, version + 1]).toContain(found);
      else expect(found).toBe(outcome === 'applied' ? version + 1 : version);
      version = found;
    }
    await killing;
    expect(outcomes).toContain('unknown');
  });

  test('errors are HoldfastErrors with the right outcome', async () => {
    const engine = await open({ schema: freshSchema() });
    await engine.close();
    const error = await engine.range({ key: utf8('a') }).catch((reason: unknown) => reason);
    expect(HoldfastError.is(error, 'closed')).toBe(true);
  });

  test('a server that does not sync its log is refused', async () => {
    const lax = await startPostgres({ settings: { fsync: 'off' } });
    const laxPool = new pg.Pool({
      connectionString: lax.url,
      max: 2,
      connectionTimeoutMillis: 10_000,
    });
    try {
      const refused = openPostgresEngine({ pool: laxPool });
      await expect(refused).rejects.toMatchObject({ code: 'unsupported' });
      const told = await openPostgresEngine({ pool: laxPool, allowUnsafe: true });
      await told.close();
    } finally {
      await laxPool.end();
      await lax.stop();
    }
  });

  test('a commit waits for the disk although the database says it need not', async () => {
    await server.psql('alter system set synchronous_commit = off; select pg_reload_conf()');
    const schema = freshSchema();
    try {
      const engine = await open({ schema });
      const seen = new pg.Client({ connectionString: server.url });
      await seen.connect();
      await seen.query(
        `create function ${schema}.note() returns trigger language plpgsql as $$ begin
           perform set_config('holdfast.seen', current_setting('synchronous_commit'), false);
           insert into ${schema}.noted values (current_setting('synchronous_commit')); return new;
         end $$;
         create table ${schema}.noted (setting text);
         create trigger note after insert on ${schema}.live execute function ${schema}.note();`,
      );
      await engine.txn({ success: [put(utf8('a'))] });
      const { rows } = await seen.query(`select distinct setting from ${schema}.noted`);
      expect(rows).toEqual([{ setting: 'on' }]);
      await seen.end();
    } finally {
      await server.psql('alter system reset synchronous_commit; select pg_reload_conf()');
    }
  });
});
