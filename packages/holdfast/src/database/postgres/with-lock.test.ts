/**
 * Tests PostgreSQL-specific behavior of `withLock`. The cases shared by all databases are in
 * `test/suites/database`.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import type pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { ORMS, type Orm } from '#support/orms/clients.ts';
import { customersOf, openPool } from '#support/orms/database.ts';
import { hasPostgres, startClient } from '#support/postgres-backend.ts';
import { type Postgres, startPostgres } from '#support/servers/postgres.ts';
import { SOURCE_FLAGS } from '../../../../../scripts/source.mjs';
import { connect, type LockClient } from '../../client/client.ts';
import {
  createHoldfast,
  type Holdfast,
  type PostgresClient,
  type PostgresHoldfastOptions,
  protectTable,
} from './index.ts';

const DEADLOCK = { code: 'deadlock' };
let server: Postgres;
let admin: pg.Pool;
let locks: LockClient;

beforeAll(async () => {
  if (!hasPostgres) return;
  server = await startPostgres();
  admin = openPool(server.url);
  locks = await connect(server.url, { log: () => {} });
  await admin.query('create table sales (id serial primary key, seat text, customer text)');
});

afterAll(async () => {
  await locks?.close();
  await admin?.end();
  await server?.stop();
});

beforeEach(async () => void (await admin.query('delete from sales')));

const customers = () => customersOf(admin, '1');
const insert = (tx: Pick<pg.Pool, 'query'>, customer = 'ann') =>
  tx.query(`insert into sales (seat, customer) values ('1', $1)`, [customer]);
const insertAnn = (tx: pg.PoolClient) => insert(tx);

async function openHoldfast<C extends PostgresClient>(
  client: C,
  options?: PostgresHoldfastOptions,
) {
  const holdfast = await createHoldfast(client, options);
  onTestFinished(() => holdfast.close());
  return holdfast;
}

/** Opens a guard with its own pool and client, like a separate process would. */
async function openProcess({
  max = 10,
  ...options
}: PostgresHoldfastOptions & { max?: number } = {}) {
  const pool = openPool(server.url, { max });
  onTestFinished(() => pool.end());
  const own = await startClient(server.url);
  return { pool, locks: own, holdfast: await openHoldfast(pool, { locks: own, ...options }) };
}

async function countStatements(text: string): Promise<number> {
  const running = `select from pg_stat_activity where state = 'active' and query = $1`;
  return (await admin.query(running, [text])).rowCount!;
}

/** A call with a `ttl` always takes a lease. */
const WAYS = { 'a transaction lock': {}, 'a lease': { ttl: '10s' } };

describe.skipIf(!hasPostgres).each(Object.entries(ORMS))('withLock with %s', (name, open) => {
  let orm: Orm;
  let holdfast: Holdfast<unknown>;
  const sell = (tx: unknown, customer = 'ann') => orm.sell(tx, { seat: '1', customer });

  beforeAll(async () => {
    orm = await open(server.url, 3);
    holdfast = await createHoldfast(orm.client, { locks, poolSize: 3 });
  });
  afterAll(() => orm.close());

  it('takes an uncontended lock without a lease, even if `onWait` is set', async () => {
    const { lastToken } = await locks.backend.status();
    await holdfast.withLock('free', (tx) => sell(tx), { onWait() {} });
    await holdfast.withLock(['from', 'to'], (tx) => sell(tx, 'bob'));
    expect(await customers()).toEqual(['ann', 'bob']);
    expect((await locks.backend.status()).lastToken).toBe(lastToken);
  });

  if (name !== 'Kysely')
    it('cancels a statement even if the pool has no free connection', async () => {
      const single = await open(server.url, 1);
      onTestFinished(async () => void (await single.close()));
      const guard = await openHoldfast(single.client, { locks });
      const [controller, sleep] = [new AbortController(), 'select pg_sleep(600)::text'];
      const call = guard.withLock('slow', (tx) => single.raw(tx, sleep), {
        signal: controller.signal,
      });
      await expect.poll(() => countStatements(sleep), { timeout: 20_000 }).toBe(1);
      controller.abort();
      await expect(call).rejects.toMatchObject({ code: 'cancelled' });
    });

  it(
    name === 'Kysely'
      ? 'asks for `locks`'
      : "doesn't need `locks`, even for a lock that's held by a lease",
    async () => {
      const alone = await openHoldfast(orm.client);
      if (name === 'Kysely')
        return await expect(alone.withLock('alone', (tx) => sell(tx))).rejects.toThrow(
          'the `locks` option',
        );
      const grant = await locks.acquire('alone');
      const waiting = alone.withLock('alone', (tx) => sell(tx));
      await expect.poll(async () => (await locks.inspect('alone')).waiters).toHaveLength(1);
      await insert(admin, 'lease').then(grant.release);
      await waiting;
      await alone
        .schedule(`alone ${name}`, '0 0 1 1 *', (tx) => sell(tx, 'run'))
        .triggerAndWait({ extra: true });
      expect(await customers()).toEqual(['lease', 'ann', 'run']);
    },
  );
});

describe.skipIf(!hasPostgres).each(Object.entries(WAYS))('a callback under %s', (_, way) => {
  it('keeps the lock until it settles, even after a failed statement or an abort', async () => {
    const { holdfast } = await openProcess();
    const controller = new AbortController();
    const stopped = holdfast.withLock(
      'a',
      async (tx, { signal }) => {
        await tx.query('select 1 / 0').catch(() => {});
        controller.abort();
        expect(signal.aborted).toBe(true);
        await pause(300);
        expect(await locks.tryAcquire('a')).toBeUndefined();
      },
      { ...way, signal: controller.signal },
    );
    await expect(stopped).rejects.toMatchObject({ code: 'cancelled', outcome: 'rejected' });
  });

  it('waits for its callback when the connection is lost, and reports that nothing committed', async () => {
    const { holdfast } = await openProcess();
    let hasEnded = false;
    const lost = holdfast.withLock(
      'a',
      async (tx, { signal }) => {
        await tx.query('select pg_terminate_backend(pg_backend_pid())').catch(() => {});
        await pause(300);
        hasEnded = signal.aborted;
      },
      way,
    );
    await expect(lost).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
    expect(hasEnded).toBe(true);
  });

  it('frees its lock and connection after `holdTimeout`, even if it hangs', async () => {
    const { holdfast } = await openProcess({ max: 1 });
    let late!: () => Promise<unknown>;
    const hang = (tx: pg.PoolClient) => new Promise(() => (late = () => insert(tx, 'late')));
    const hung = holdfast.withLock('a', hang, { ...way, holdTimeout: '200ms' });
    await expect(hung).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'rejected' });
    await holdfast.withLock(
      'a',
      (tx) =>
        expect(late())
          .rejects.toThrow()
          .then(() => insert(tx)),
      { waitTimeout: '5s' },
    );
    expect(await customers()).toEqual(['ann']);
  });

  it("can't send any more statements after `forceRelease`", async () => {
    const [{ holdfast }, { holdfast: next }] = await Promise.all([openProcess(), openProcess()]);
    const hasStarted = Promise.withResolvers<void>();
    const loop = async (tx: pg.PoolClient): Promise<void> => {
      hasStarted.resolve();
      for (;;) await tx.query('select pg_sleep(0.02)');
    };
    const broken = expect(holdfast.withLock('a', loop, way)).rejects.toMatchObject({
      outcome: 'rejected',
    });
    await hasStarted.promise;
    expect(await locks.forceRelease('a', { reason: 'test' })).toBe(true);
    await next.withLock('a', insertAnn, { waitTimeout: '5s' });
    await broken;
  });

  it("doesn't hold up the next holder when its process dies during a long statement", async () => {
    const [{ holdfast, pool }, { holdfast: next }] = await Promise.all([
      openProcess(),
      openProcess(),
    ]);
    const sleep = 'select pg_sleep(51)';
    const die = async (tx: pg.PoolClient): Promise<void> => {
      const running = tx.query(sleep).catch(() => {});
      await expect.poll(() => countStatements(sleep)).toBe(1);
      // A dead process couldn't open a connection to cancel its statement.
      pool.connect = () => Promise.reject(new Error('dead'));
      (tx as unknown as pg.Client).connection.stream.destroy();
      await running;
    };
    await expect(holdfast.withLock('a', die, way)).rejects.toThrow();
    await next.withLock('a', insertAnn, { waitTimeout: '5s' });
  });

  it('rejects a nested call if the pool only has one connection', async () => {
    const { holdfast } = await openProcess({ max: 1 });
    const nested = holdfast.withLock('a', () => holdfast.withLock('b', insertAnn, way), way);
    await expect(nested).rejects.toMatchObject({
      ...DEADLOCK,
      message: expect.stringContaining('{ tx }'),
    });
  });

  it("doesn't deadlock a full pool by querying it directly or making nested calls", async () => {
    const { holdfast, pool } = await openProcess({ max: 3 });
    const all = (work: (at: number) => Promise<unknown>) =>
      Promise.all(
        Array.from({ length: 8 }, (_, at) =>
          holdfast.withLock(`n/${at}`, () => pause(50).then(() => work(at)), way),
        ),
      );
    await all(() => insert(pool));
    await all((at) => holdfast.withLock(`inner/${at}`, insertAnn, way));
    await all(() => holdfast.withLock('shared', insertAnn, way));
    expect(await customers()).toHaveLength(24);
  });

  it.each([
    [3, ['done']],
    [4, ['deadlock', 'done']],
  ])(
    'with %i levels of nested calls on four connections has the outcomes %j',
    async (levels, expected) => {
      const { holdfast } = await openProcess({ max: 4 });
      const nest = (at: number, depth: number): Promise<unknown> =>
        holdfast.withLock(
          `${depth}/${at}`,
          () => pause(50).then(() => depth > 1 && nest(at, depth - 1)),
          way,
        );
      const outcomes = await Promise.all(
        [1, 2, 3, 4].map((at) =>
          nest(at, levels).then(
            () => 'done',
            ({ code }) => code,
          ),
        ),
      );
      expect(new Set(outcomes)).toEqual(new Set(expected));
    },
  );

  it('fails a nested transaction that waits for a row that the enclosing transaction has locked', async () => {
    const { holdfast } = await openProcess({ max: 2 });
    await insert(admin);
    const update = (tx: pg.PoolClient) => tx.query(`update sales set customer = 'bob'`);
    const nested = holdfast.withLock(
      'a',
      (tx) => update(tx).then(() => holdfast.withLock('b', update, way)),
      way,
    );
    await expect(nested).rejects.toMatchObject({ code: '55P03' });
  });

  it('gives up after `waitTimeout`, whether the holder is in this process or another', async () => {
    const [{ holdfast }, { holdfast: other }] = await Promise.all([openProcess(), openProcess()]);
    const mayEnd = Promise.withResolvers<void>();
    const hasStarted = Promise.withResolvers<void>();
    const holding = holdfast.withLock(
      'a',
      () => Promise.resolve(hasStarted.resolve()).then(() => mayEnd.promise),
      way,
    );
    await hasStarted.promise;
    for (const guard of [holdfast, other]) {
      for (const waitTimeout of [0, '50ms', '400ms']) {
        const late = guard.withLock('a', insertAnn, { waitTimeout });
        await expect(late, `${waitTimeout}`).rejects.toMatchObject({
          code: 'not-acquired',
          outcome: 'rejected',
        });
      }
    }
    mayEnd.resolve();
    await holding;
  });

  it('can only write to protected tables that belong to its own lock', async () => {
    const { holdfast } = await openProcess();
    await admin.query('drop table if exists seat; create table seat (id text)');
    await protectTable(admin, 'seat', { lock: 'seat/{id}' });
    const sit = (id: string) => (tx: pg.PoolClient) =>
      tx.query('insert into seat values ($1)', [id]);
    await holdfast.withLock(
      'seat/1',
      (tx) => sit('1')(tx).then(() => holdfast.withLock('seat/2', sit('2'), { tx })),
      way,
    );
    await expect(holdfast.withLock('seat/1', sit('2'), way)).rejects.toMatchObject({
      code: 'wrong-lock',
    });
    await expect(admin.query('delete from seat')).rejects.toMatchObject({ code: 'HF002' });
  });
});

describe.skipIf(!hasPostgres)('a second lock within a transaction', () => {
  it('waits for the current lease holder, and is then held until the transaction ends', async () => {
    const { holdfast } = await openProcess();
    const grant = await locks.acquire('b');
    void pause(300).then(grant.release);
    await holdfast.withLock('a', async (outer) => {
      await holdfast.withLock('b', insertAnn, { tx: outer });
      await holdfast.withLock('b', insertAnn, { tx: outer });
      expect((await locks.inspect('b')).holder?.token).toBeGreaterThan(grant.token);
    });
    expect((await locks.inspect('b')).holders).toEqual([]);
    expect(await customers()).toHaveLength(2);
  });

  it('stays held after a statement in its callback fails', async () => {
    const { holdfast } = await openProcess();
    const isFree = async () => (await locks.tryWithLock('b', () => {})).ran;
    let wasFree: boolean | undefined;
    const failing = holdfast.withLock('a', async (outer) => {
      const fail = async (): Promise<void> => {
        await outer.query('select 1 / 0').catch(() => {});
        wasFree = await isFree();
      };
      await holdfast.withLock('b', fail, { tx: outer });
    });
    await expect(failing).rejects.toThrow('rolled back the transaction');
    expect(wasFree).toBe(false);
  });

  it('prevents the commit if a rollback to an earlier savepoint has released it', async () => {
    const { holdfast } = await openProcess();
    const careless = holdfast.withLock('a', async (outer) => {
      await outer.query('savepoint s');
      await holdfast.withLock('b', (tx) => tx.query('rollback to s').then(() => insert(tx)), {
        tx: outer,
      });
    });
    await expect(careless).rejects.toThrow('released the lock "b"');
    const again = holdfast.withLock('a', async (outer) => {
      await outer.query('savepoint s');
      await holdfast.withLock('b', insertAnn, { tx: outer });
      await outer.query('rollback to s');
      await holdfast.withLock('b', () => insert(admin, 'without the lock'), { tx: outer });
    });
    await expect(again).rejects.toThrow('released the lock "b"');
    expect(await customers()).toEqual([]);
  });

  it('is still held after the callback changes its role', async () => {
    const { holdfast } = await openProcess();
    await holdfast.withLock('a', (outer) =>
      holdfast
        .withLock('b', insertAnn, { tx: outer })
        .then(() => outer.query('set local role pg_monitor')),
    );
    expect(await customers()).toEqual(['ann']);
  });

  it('prevents the commit if its `withLock` call is missing an `await`', async () => {
    const { holdfast, locks: own } = await openProcess();
    const transfer = (tx: pg.PoolClient) =>
      insert(tx, 'debit')
        .then(() => pause(300))
        .then(() => insert(tx, 'credit'));
    const forgetful = (outer: pg.PoolClient) =>
      pause(150, void holdfast.withLock('b', transfer, { tx: outer }).catch(() => {}));
    await expect(
      own.withLock('a', (grant) => holdfast.withFence(grant, forgetful)),
    ).rejects.toThrow('Await it');
    expect(await customers()).toEqual([]);
  });

  it("doesn't add rows to pg_locks each time it's taken again", async () => {
    const { holdfast } = await openProcess();
    const count = 'select from pg_locks where pid = pg_backend_pid()';
    await holdfast.withLock('a', async (outer) => {
      for (let at = 0; at < 100; at++) await holdfast.withLock('b', insertAnn, { tx: outer });
      expect((await outer.query(count)).rowCount).toBeLessThan(50);
    });
  });

  it('fails one of two processes that are waiting for each other with `deadlock`', async () => {
    const transfer = async (
      { holdfast }: Awaited<ReturnType<typeof openProcess>>,
      from: string,
      to: string,
    ) =>
      holdfast.withLock(from, async (outer) => {
        await insert(outer, 'debit').then(() => pause(300));
        await holdfast.withLock(to, (tx) => insert(tx, 'credit'), { tx: outer });
      });
    const [one, other] = await Promise.all([openProcess(), openProcess()]);
    const outcomes = await Promise.allSettled([transfer(one, 'a', 'b'), transfer(other, 'b', 'a')]);
    expect(outcomes.filter(({ status }) => status === 'rejected')).toMatchObject([
      { reason: DEADLOCK },
    ]);
    expect(await customers()).toEqual(['debit', 'credit']);
  });

  it("is rejected where it isn't supported, such as above `read committed` or beyond 1,000 locks", async () => {
    const [{ holdfast }, { holdfast: strict }] = await Promise.all([
      openProcess(),
      openProcess({ isolation: 'serializable' }),
    ]);
    await expect(
      strict.withLock('a', (outer) => strict.withLock('b', insertAnn, { tx: outer })),
    ).rejects.toThrow('all the locks at once');
    await expect(
      strict.withLock('a', (outer) => holdfast.withLock('b', insertAnn, { tx: outer })),
    ).rejects.toThrow('fence(grant');
    const many = holdfast.withLock('a', async (outer) => {
      for (let at = 0; at < 1_000; at++)
        await holdfast.withLock(`row/${at}`, () => {}, { tx: outer });
    });
    await expect(many).rejects.toMatchObject({ code: 'resource-exhausted' });
  });
});

describe.skipIf(!hasPostgres)('the settings of a transaction', () => {
  const show = async (tx: pg.PoolClient, name: string) =>
    (await tx.query(`show ${name}`)).rows[0][name];

  it("set the idle timeout to the call's `ttl`, which defaults to the guard's `ttl`", async () => {
    const holdfast = await openHoldfast(admin, { ttl: '20s' });
    const read = (tx: pg.PoolClient) => show(tx, 'idle_in_transaction_session_timeout');
    expect(await holdfast.withLock('a', read)).toBe('20s');
    expect(await holdfast.withLock('a', read, { ttl: '30s' })).toBe('30s');
  });

  it("preserve a role that the callback has set, even if that role can't call the guard", async () => {
    const { holdfast } = await openProcess();
    const setRole = (tx: pg.PoolClient) => tx.query('set local role pg_monitor');
    const readRole = (tx: pg.PoolClient) => show(tx, 'role');
    expect(
      await holdfast.withIdempotencyKey('tenant', (tx) => setRole(tx).then(() => readRole(tx))),
    ).toBe('pg_monitor');
    for (const way of Object.values(WAYS)) {
      const work = (tx: pg.PoolClient) =>
        setRole(tx).then(() => holdfast.withLock('b', readRole, { tx, ...way }));
      expect(await holdfast.withLock('a', work)).toBe('pg_monitor');
    }
  });
});

describe.skipIf(!hasPostgres)('honest mistakes', () => {
  it("`fence` rejects a `tx` function that doesn't run the statement it's given", async () => {
    const { holdfast, pool } = await openProcess();
    const tx = await pool.connect();
    onTestFinished(() => tx.release(true));
    await tx.query('begin');
    await locks.withLock('a', async (grant) => {
      await expect(holdfast.fence(grant, { tx: (sql) => ({ sql }) })).rejects.toThrow('must run');
      await holdfast.fence(grant, { tx: (sql) => tx.query(sql) });
    });
  });

  it('an idle callback gets a logged hint that it may be using the pool instead of `tx`', async () => {
    const pool = openPool(server.url);
    onTestFinished(() => pool.end());
    const controller = new AbortController();
    const own = await startClient(server.url, { log: (_, message) => controller.abort(message) });
    const holdfast = await openHoldfast(pool, { locks: own, idleTimeout: '1s' });
    await holdfast.withLock('a', () => once(controller.signal, 'abort'));
    expect(controller.signal.reason).toContain('instead of tx');
  });
});

describe.skipIf(!hasPostgres)('the next holder', () => {
  it.each(Object.keys(ORMS))(
    'replaces a follower at repeatable read on %s, even with `waitTimeout: 0`',
    async (name) => {
      const orm = await ORMS[name]!(server.url, 1);
      onTestFinished(async () => void (await orm.close()));
      const options = { locks, isolation: 'repeatable read', poolSize: 1 } as const;
      const holdfast = await openHoldfast(orm.client, options);
      // Register the follower with SQL, because `follow` would patch `pg` permanently.
      await locks.withLock('a', async (grant) => {
        await holdfast.fence(grant);
        await admin.query(`select holdfast_guard.add_follower('a')`);
      });
      const sell = (tx: unknown) => orm.sell(tx, { seat: '1', customer: 'ann' });
      await holdfast.withLock('a', sell, { waitTimeout: 0 });
      expect(await customers()).toEqual(['ann']);
    },
  );

  it('terminates the connection of a holder that lost its lease, even during a long statement', async () => {
    const [{ holdfast }, { holdfast: next }] = await Promise.all([openProcess(), openProcess()]);
    const sleep = 'select pg_sleep(52)';
    // A serialized grant never notices that it has lost the lock, just like a paused process.
    const grant = await locks.acquire('a');
    const stale = holdfast
      .withFence(String(grant), (tx) => tx.query(sleep), { lock: 'a' })
      .catch((error) => error);
    await expect.poll(() => countStatements(sleep)).toBe(1);
    await grant.release();
    await next.withLock('a', insertAnn, { waitTimeout: '5s' });
    expect(await stale).toMatchObject({ code: 'unavailable' });
  });

  it("terminates a stale holder's connection, even with a short `waitTimeout`", async () => {
    const [{ holdfast, pool }, { holdfast: next }] = await Promise.all([
      openProcess(),
      openProcess(),
    ]);
    const paused = await pool.connect();
    onTestFinished(() => paused.release(true));
    await paused.query('begin');
    await locks.withLock('a', async (grant) => {
      await holdfast.fence(grant, { tx: paused });
      const foreign = { lock: 'a', token: grant.token + 1, backendId: 'other' };
      await expect(next.fence(foreign, { waitTimeout: '300ms' })).rejects.toThrow();
      await paused.query('select 1');
    });
    await next.withLock('a', insertAnn, { waitTimeout: '900ms' });
  });

  it("times out instead of hanging when two processes' pools are deadlocked on each other's locks", async () => {
    const [one, other] = await Promise.all([openProcess({ max: 3 }), openProcess({ max: 3 })]);
    // Real processes couldn't see which of the other's calls holds the lock that they're waiting
    // for.
    const run = async ({ holdfast, locks: own }: typeof one, mine: string, theirs: string) => {
      const grant = await own.acquire(mine);
      await pause(200);
      const outer = holdfast.withLock(`${mine}/1`, () => holdfast.withLock(theirs, insertAnn));
      await pause(300);
      const fenced = holdfast.withFence(grant, insertAnn, { waitTimeout: '2s' });
      const code = await fenced.catch((error) => error.code).finally(grant.release);
      await outer;
      return code;
    };
    const codes = await Promise.all([run(one, 'x', 'y'), run(other, 'y', 'x')]);
    expect(codes).toContain('deadline-exceeded');
  });

  it("isn't blocked by the query of a scheduled run that timed out", async () => {
    const { holdfast } = await openProcess();
    let runs = 0;
    const job = (tx: pg.PoolClient) =>
      ++runs === 1 ? tx.query('select pg_sleep(53)') : insert(tx);
    const schedule = holdfast.schedule('runaway', '0 0 1 1 *', job, { timeout: '1s' });
    await expect(schedule.triggerAndWait({ waitTimeout: '8s', extra: true })).rejects.toMatchObject(
      {
        code: 'job-failed',
      },
    );
    await schedule.triggerAndWait({ waitTimeout: '8s' });
    expect(await customers()).toEqual(['ann']);
  });

  it("doesn't evict a concurrent call that uses the same grant", async () => {
    const [{ holdfast }, { holdfast: other }] = await Promise.all([
      openProcess({ idleTimeout: '1s' }),
      openProcess(),
    ]);
    await locks.withLock('a', async (grant) => {
      const slow = holdfast.withFence(grant, (tx) => pause(1_600).then(() => insert(tx)));
      await pause(100);
      await Promise.all([
        slow,
        holdfast.withFence(grant, insertAnn),
        other.withFence(grant, insertAnn),
      ]);
    });
    expect(await customers()).toHaveLength(3);
  });
});

describe.skipIf(!hasPostgres || process.platform === 'win32')('a frozen withLock holder', () => {
  /** Stops a real process for three seconds inside its callback, and returns the code of the error that it gets. */
  async function freeze(name: string, options: object): Promise<string> {
    const program = `
      import pg from 'pg';
      import { createHoldfast } from 'holdfast/postgres';
      const pool = new pg.Pool({ connectionString: '${server.url}' }).on('error', () => {});
      const holdfast = await createHoldfast(pool, { idleTimeout: '1s', log() {} });
      const wait = (_, { signal }) => new Promise((resolve) => {
        signal.addEventListener('abort', resolve);
        process.send('holding');
      });
      await holdfast.withLock('${name}', wait, ${JSON.stringify(options)}).catch(({ code }) => process.send(code));`;
    const flags = [...SOURCE_FLAGS, '--input-type=module', '-e', program];
    const child = spawn(process.execPath, flags, { stdio: ['ignore', 'ignore', 'inherit', 'ipc'] });
    onTestFinished(() => void child.kill('SIGKILL'));
    await once(child, 'message');
    await pause(100);
    child.kill('SIGSTOP');
    await pause(3_000);
    child.kill('SIGCONT');
    return (await once(child, 'message'))[0];
  }

  it.each([
    ['lock-lost', 'a transaction lock', {}],
    ['lock-lost', 'a lease that has expired', { ttl: '2s' }],
    ['deadline-exceeded', 'a lease that it still holds', { ttl: '1m' }],
  ])('fails with %s after resuming if it had %s', async (code, name, options) => {
    expect(await freeze(name, options)).toBe(code);
  });
});

describe.skipIf(!hasPostgres)('a joined lease', () => {
  it('is taken again if it is lost inside an idempotent transaction', async () => {
    const { holdfast, locks } = await openProcess();
    let runs = 0;
    const book = async (tx: pg.PoolClient, { signal }: { signal: AbortSignal }) => {
      await insert(tx);
      if (++runs > 1) return;
      await locks.forceRelease('joined/lost', { reason: 'test' });
      if (!signal.aborted) await once(signal, 'abort');
    };
    await holdfast.withIdempotencyKey('joined/lost', (tx) =>
      holdfast.withLock('joined/lost', book, { tx, ttl: '2s' }),
    );
    expect([runs, await customers()]).toEqual([2, ['ann']]);
  });

  it('is released by close, even if its callback never settles', async () => {
    const { holdfast } = await openProcess();
    const started = Promise.withResolvers<void>();
    const hang = () => new Promise(() => started.resolve());
    void holdfast.withLock('outer', (tx) => holdfast.withLock('inner', hang, { tx, ttl: '2s' }));
    await started.promise;
    await holdfast.close();
    expect(await locks.withLock('inner', () => 'free', { waitTimeout: '4s' })).toBe('free');
  });
});

it.skipIf(!hasPostgres)('an idempotent transaction accepts waitTimeout: Infinity', async () => {
  const { holdfast } = await openProcess();
  const waitTimeout = Infinity;
  await holdfast.withIdempotencyKey('forever', (tx) => insert(tx).then(() => {}), { waitTimeout });
  const store = (tx: pg.PoolClient, customer: string) => insert(tx, customer).then(() => {});
  await holdfast.effect('forever', () => 'bob', { payload: null, store, waitTimeout });
  expect(await customers()).toEqual(['ann', 'bob']);
});
