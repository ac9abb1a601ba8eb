/**
 * Checks that code that doesn't pass `tx` runs in the guard's transaction, and can't leave it by
 * accident.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { createRequire } from 'node:module';
import { Propagation } from '@nestjs-cls/transactional';
import { Transaction } from 'sequelize';
import { type EntityManager, Repository } from 'typeorm';
import * as transactional from 'typeorm-transactional';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { ORMS } from '#support/orms/clients.ts';
import {
  IMPLICIT_ORMS,
  openMikroOrmContext,
  openNestjsCls,
  openSequelizeCls,
  openTypeormTransactional,
} from '#support/orms/implicit.ts';
import { type Library, openKnex, openTypeorm, type Sale } from '#support/orms/libraries.ts';
import { CREATE_SALES, MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { startMysql } from '#support/servers/mysql.ts';
import { startPostgres } from '#support/servers/postgres.ts';
import { eventually } from '#support/waiting.ts';
import { createHoldfast as createMysqlHoldfast } from '../../packages/holdfast/src/database/mysql/index.ts';
import type { Foreign } from '../../packages/holdfast/src/database/orms/foreign.ts';
import { createHoldfast as createPostgresHoldfast } from '../../packages/holdfast/src/database/postgres/index.ts';
import { connect, type LockClient } from '../../packages/holdfast/src/index.ts';

const DATABASES = [
  {
    name: 'PostgreSQL',
    start: () => startPostgres(),
    guard: createPostgresHoldfast,
    clients: ORMS,
    driver: 'pg',
    sleep: 'select pg_sleep(100)',
    sleepers: "pg_stat_activity where wait_event = 'PgSleep'",
    table: CREATE_SALES.replace('int auto_increment', 'serial'),
  },
  {
    name: 'MySQL',
    start: () => startMysql(process.env.HOLDFAST_TEST_MYSQL === 'MySQL' ? 'MySQL' : 'MariaDB'),
    guard: createMysqlHoldfast as unknown as typeof createPostgresHoldfast,
    clients: MYSQL_ORMS,
    driver: 'mysql2',
    sleep: 'select sleep(100)',
    sleepers: "information_schema.processlist where state = 'User sleep'",
    table: CREATE_SALES,
  },
];
const INSERT = "insert into sales (seat, customer) values ('1', 'raw')";
const REFUSED = 'holdfast.outside';
const NO = /^no$/;
const fail = () => Promise.reject(new Error('no'));
const saleTo = (customer: string): Sale => ({ seat: '1', customer });

type Opened = Library<Foreign> & { options?: object };
type Open<L> = (url: string, poolSize: number) => L | Promise<L>;

describe.skipIf(!hasPostgres || !installed('mariadbd')).each(DATABASES)('on $name', (database) => {
  let server: Awaited<ReturnType<typeof database.start>>;
  let admin: Library;
  let locks: LockClient;
  const log = vi.fn();

  beforeAll(async () => {
    server = await database.start();
    admin = openKnex(server.url, 1);
    await admin.raw(admin.client, database.table);
    locks = await connect('memory:', { log });
  });
  afterAll(async () => {
    await Promise.all([locks?.close(), admin?.close()]);
    await server?.stop();
  });

  const customers = async () =>
    ((await admin.find(admin.client, '1')) as Sale[]).map(({ customer }) => customer).sort();

  async function openOrm<L extends Opened>(open: Open<L>, poolSize = 5): Promise<L> {
    await admin.raw(admin.client, 'delete from sales');
    const orm = await open(server.url, poolSize);
    onTestFinished(async () => void (await orm.close()));
    return orm;
  }

  async function openHoldfast<L extends Opened>(orm: L, options = orm.options) {
    const holdfast = await database.guard<L['client']>(orm.client, { locks, ...options });
    onTestFinished(() => holdfast.close());
    return holdfast;
  }

  async function setUp<L extends Opened>(open: Open<L>, poolSize?: number) {
    const orm = await openOrm(open, poolSize);
    const holdfast = await openHoldfast(orm);
    const sell = async (customer: string) => void (await orm.sell(undefined, saleTo(customer)));
    return { orm, holdfast, sell };
  }

  /**
   * Expects each attempt to leave the transaction to be rejected. The pool has one connection, so
   * rejecting one too late would hang.
   */
  async function expectRefused<L extends Opened>(
    open: Open<L>,
    list: (orm: L) => (() => PromiseLike<unknown>)[],
  ): Promise<void> {
    const { orm, holdfast } = await setUp(open, 1);
    const exits = list(orm);
    for (const exit of exits)
      await expect(holdfast.withLock('a', exit, { holdTimeout: '10s' })).rejects.toThrow(REFUSED);
    expect(await customers()).toEqual([]);
    for (const exit of exits) await exit();
    expect(await customers(), 'control').toHaveLength(exits.length);
  }

  function testContext(open: Open<Opened>): void {
    it('commits and rolls back in every kind of callback', async () => {
      const { holdfast, sell } = await setUp(open);
      const id = () => `${Math.random()}`;
      const kinds: ((work: () => Promise<void>) => Promise<unknown>)[] = [
        (work) => holdfast.withLock('a', work),
        (work) => locks.withLock('a', (grant) => holdfast.withFence(grant, work)),
        (work) => holdfast.withIdempotencyKey(id(), work),
        (work) =>
          holdfast
            .defineJob(id(), (_, job) => job.saveCheckpoint(1, work), {
              retries: 0,
              initialCheckpoint: 0,
            })
            .enqueueAndWait(undefined, { id: 'one' }),
        (store) => holdfast.effect(id(), () => 1, { payload: null, store }),
        (work) => holdfast.schedule(id(), '0 0 1 1 *', work).triggerAndWait({ extra: true }),
      ];
      let failures = 0;
      for (const run of kinds) {
        await run(() => sell('ann'));
        await run(() => sell('bob').then(() => fail().finally(() => failures++))).catch(() => {});
      }
      expect(failures).toBe(kinds.length);
      expect(await customers()).toEqual(kinds.map(() => 'ann'));
    });

    it('rejects the writes of a holder that has lost its lock', async () => {
      const { orm, holdfast, sell } = await setUp(open);
      const grant = await locks.acquire('a');
      const [begun, replaced] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
      const stale = holdfast.withFence(grant, async () => {
        begun.resolve();
        await replaced.promise;
        await Promise.allSettled([sell('old'), orm.transact(() => sell('old'))]);
      });
      await begun.promise;
      await grant.release();
      await holdfast.withLock('a', () => sell('new')).finally(replaced.resolve);
      await expect(stale).rejects.toThrow();
      expect(await customers()).toEqual(['new']);
    });

    it('cancels a statement when the callback aborts its own call', async () => {
      const { orm, holdfast } = await setUp(open);
      const controller = new AbortController();
      const sleepers = async () =>
        (await (admin.client as Foreign).fromRaw(database.sleepers)).length;
      const work = () =>
        Promise.all([
          orm.raw(undefined, database.sleep),
          eventually(async () => (await sleepers()) > 0, 'the statement', 20_000).then(() =>
            controller.abort(),
          ),
        ]);
      await expect(
        holdfast.withLock('a', work, { signal: controller.signal }),
      ).rejects.toMatchObject({
        code: 'cancelled',
      });
      await expect.poll(sleepers, { timeout: 20_000 }).toBe(0);
    });

    it('keeps writes made with `outside` or in a nested call when the outer callback fails', async () => {
      const { orm, holdfast, sell } = await setUp(open);
      const failing = holdfast.withLock('a', async (tx) => {
        await Promise.all([holdfast.outside(() => sell('audit')), sell('beside')]);
        await holdfast.withLock('b', async () => {
          // MikroORM doesn't support joining a lock to a running transaction.
          if (!orm.client.em) await holdfast.withLock('c', () => sell('joined'), { tx });
          await sell('nested');
        });
        await holdfast.withIdempotencyKey(`${Math.random()}`, () => sell('once'));
        await sell('after').then(fail);
      });
      await expect(failing).rejects.toThrow(NO);
      expect(await customers()).toEqual(['audit', 'nested', 'once']);
    });

    it("rejects a call within the application's transaction, which would wait for the pool", async () => {
      const { orm, holdfast } = await setUp(open, 1);
      await using grant = await locks.acquire('b');
      for (const call of [
        () => holdfast.withLock('a', fail),
        () => holdfast.withFence(grant, fail),
        () => holdfast.withIdempotencyKey('c', fail),
      ])
        await expect(orm.transact(call)).rejects.toThrow('Take the lock first');
    });

    it("gives parallel `outside` calls their own transactions, separate from the application's", async () => {
      const { orm, holdfast, sell } = await setUp(open);
      const begun = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
      const both = Promise.all(begun.map(({ promise }) => promise));
      const work = (index: number, customer: string) => {
        begun[index]!.resolve();
        return both.then(() => sell(customer));
      };
      const outer = orm.transact(async () => {
        await Promise.all([
          holdfast.outside(() => holdfast.withLock('a', () => work(0, 'ann'))),
          expect(
            holdfast.outside(() => holdfast.withLock('b', () => work(1, 'bob').then(fail))),
          ).rejects.toThrow(NO),
          both.then(() => sell('outer')),
        ]);
        await fail();
      });
      await expect(outer).rejects.toThrow(NO);
      expect(await customers()).toEqual(['ann']);
    });

    it("doesn't affect other requests while the pool is full", async () => {
      const { holdfast, sell } = await setUp(open, 2);
      const requests = Array.from({ length: 20 }, (_, i) => [
        expect(holdfast.withLock(`a${i}`, () => sell('bob').then(fail))).rejects.toThrow(NO),
        sell('ann').then(() => sell('ann')),
      ]);
      await Promise.all(requests.flat());
      expect(await customers()).toEqual(Array(40).fill('ann'));
    });

    it('rejects writes from tasks left over from a failed callback', async () => {
      const { orm, holdfast, sell } = await setUp(open);
      const ended = Promise.withResolvers<void>();
      let tasks: Promise<unknown>[] = [];
      const failing = holdfast.withLock('a', () => {
        const writes = [() => sell('ann'), () => orm.transact(() => sell('bob'))];
        tasks = writes.map((write) => ended.promise.then(write));
        return fail();
      });
      await expect(failing).rejects.toThrow(NO);
      ended.resolve();
      await Promise.all(tasks.map((task) => expect(task).rejects.toThrow()));
      expect(await customers()).toEqual([]);
    });

    it('lets a task begin its own transaction after the commit', async () => {
      const { orm, holdfast, sell } = await setUp(open);
      const ended = Promise.withResolvers<void>();
      const { task } = await holdfast.withLock('a', () => ({
        task: ended.promise.then(() => orm.transact(() => sell('ann'))),
      }));
      ended.resolve();
      await task;
      expect(await customers()).toEqual(['ann']);
    });

    it("detects a nested call that waits for its own caller's lock", async () => {
      const { holdfast } = await setUp(open);
      const inner = async () => await holdfast.withLock('a', () => {});
      await expect(holdfast.withLock('a', inner)).rejects.toMatchObject({ code: 'deadlock' });
    });

    it("doesn't warn about an unused tx if the callback wrote implicitly", async () => {
      log.mockClear();
      const { holdfast, sell } = await setUp(open);
      await holdfast.withLock('a', () => sell('ann'));
      expect(JSON.stringify(log.mock.calls)).not.toMatch(/\btx\b/);
      await holdfast.withLock('a', () => {});
      expect(JSON.stringify(log.mock.calls), 'control').toMatch(/\btx\b/);
    });
  }

  describe.each(Object.keys(IMPLICIT_ORMS).filter((name) => name !== 'typeorm-transactional'))(
    '%s',
    (name) => testContext(IMPLICIT_ORMS[name]!),
  );

  // typeorm-transactional uses the first storage driver by default, and its manual recommends the
  // second.
  describe.each(['CLS_HOOKED', 'AUTO'] as const)('TypeORM, typeorm-transactional, %s', (driver) => {
    beforeAll(() => {
      delete createRequire(import.meta.url)('typeorm-transactional/dist/storage').storage.driver;
      const storageDriver = transactional.StorageDriver[driver];
      transactional.initializeTransactionalContext({ storageDriver });
    });

    testContext(openTypeormTransactional);

    it('repositories obtained from tx use its transaction, even without the `context` option', async () => {
      const orm = await openOrm(openTypeormTransactional);
      const holdfast = await openHoldfast(orm, {} as never);
      class Custom extends Repository<Sale> {}
      const custom = new Custom(orm.sales, orm.client.manager);
      const extended = orm.injected.extend({});
      const work = async (tx: EntityManager) => {
        const repositories: Record<string, Repository<Foreign>> = {
          plain: tx.getRepository(orm.sales),
          tree: tx.getTreeRepository(orm.sales),
          extend: tx.getRepository(orm.sales).extend({}).extend<object>({}),
          injected: tx.withRepository(orm.injected),
          extended: tx.withRepository(extended),
          custom: tx.withRepository(custom),
        };
        for (const [name, repository] of Object.entries(repositories)) {
          await repository.save(saleTo(name));
          await repository.createQueryBuilder().insert().values(saleTo(name)).execute();
        }
        await orm.injected.save(saleTo('control')).then(fail);
      };
      const run = () => expect(holdfast.withLock('a', work)).rejects.toThrow(NO);
      await run();
      await orm.transact(run);
      expect(await customers()).toEqual(['control', 'control']);
    });

    it('rejects every attempt to escape the transaction', () =>
      expectRefused(openTypeormTransactional, ({ client, injected, connectionName }) => [
        () => client.transaction((tx) => tx.query(INSERT)),
        () => client.createEntityManager().save('sales', saleTo('ann')),
        ...(['REQUIRES_NEW', 'NOT_SUPPORTED', 'NESTED'] as const).map((name) =>
          transactional.wrapInTransaction(() => injected.save(saleTo(name)), {
            connectionName,
            propagation: transactional.Propagation[name],
          }),
        ),
      ]));

    it.runIf(database.name === 'PostgreSQL')(
      "doesn't run the commit or rollback hooks when a commit's outcome is unknown",
      async () => {
        const { orm, holdfast } = await setUp(openTypeormTransactional);
        const [hook, completed] = [vi.fn(), Promise.withResolvers<unknown>()];
        const lost = holdfast.withLock('a', () => {
          transactional.runOnTransactionCommit(hook);
          transactional.runOnTransactionRollback(hook);
          transactional.runOnTransactionComplete(completed.resolve);
          // PostgreSQL runs a `with hold` cursor's query during the commit, so this kills the
          // connection mid-commit.
          return orm.client.query(
            'declare last cursor with hold for select pg_terminate_backend(pg_backend_pid()), pg_sleep(9)',
          );
        });
        await expect(lost).rejects.toMatchObject({ outcome: 'unknown' });
        expect(await completed.promise).toMatchObject({ outcome: 'unknown' });
        expect(hook).not.toHaveBeenCalled();
      },
    );

    it("runs commit and rollback hooks once the transaction's outcome is known", async () => {
      const { orm, holdfast, sell } = await setUp(openTypeormTransactional, 1);
      const seen: unknown[] = [];
      const work = (customer: string) => {
        transactional.runOnTransactionCommit(() => sell(`commit of ${customer}`));
        transactional.runOnTransactionRollback(() => sell(`rollback of ${customer}`));
        transactional.runOnTransactionComplete((error) => seen.push(error?.message));
        return sell(customer);
      };
      await holdfast.withLock('a', () => work('ann'));
      await expect.poll(customers, { timeout: 20_000 }).toEqual(['ann', 'commit of ann']);
      orm.client.subscribers.push({
        beforeTransactionCommit: vi.fn().mockImplementationOnce(fail),
      });
      await expect(holdfast.withLock('a', () => work('bob'))).rejects.toThrow(NO);
      await expect
        .poll(customers, { timeout: 20_000 })
        .toEqual(['ann', 'commit of ann', 'rollback of bob']);
      expect(seen).toEqual([undefined, 'no']);
    });
  });

  it('with @nestjs-cls/transactional, rejects every attempt to escape the transaction', () =>
    expectRefused(openNestjsCls, ({ client, options: { context: host } }) => [
      () => host.withTransaction(Propagation.RequiresNew, () => host.tx.query(INSERT)),
      () => host.withTransaction(Propagation.NotSupported, () => host.tx.query(INSERT)),
      () => client.transaction((tx) => tx.query(INSERT)),
      () => client.query(INSERT),
    ]));

  // Holdfast doesn't patch a plain driver's pool, so it can only catch attempts to escape the
  // transaction that go through `TransactionHost`.
  it.each(['Prisma', database.driver])(
    "with @nestjs-cls/transactional and %s, rejects the library's own ways to escape the transaction",
    (client) =>
      expectRefused(
        async (url, poolSize) => {
          const { TransactionHost } = await import('@nestjs-cls/transactional');
          const orm = await database.clients[client]!(url, poolSize);
          const context = new TransactionHost<Foreign>({
            getFallbackInstance: () => orm.client,
            wrapWithTransaction: (_: unknown, work: Foreign, setTx: Foreign) =>
              orm.transact((tx) => work(setTx(tx))),
          } as Foreign);
          return { ...orm, options: { context } };
        },
        ({ raw, options: { context: host } }) =>
          [Propagation.RequiresNew, Propagation.NotSupported].map(
            (propagation) => () =>
              host.withTransaction(propagation, async () => raw(host.tx, INSERT)),
          ),
      ),
  );

  it("a Prisma extension can't move a call on tx out of the transaction", async () => {
    const orm = await openOrm<Opened>(database.clients.Prisma!);
    const base = orm.client;
    const strike = (client: Foreign) => client.sale.updateMany({ data: { customer: 'deleted' } });
    const sale = {
      deleteMany: () => strike(base),
      updateMany: () => base.$transaction(strike),
      count: ({ args, query }: Foreign) => base.$transaction([strike(base), query(args)]),
      create: ({ args, query }: Foreign) => query(args),
    };
    const client = base.$extends({ query: { sale } });
    const holdfast = await openHoldfast({ ...orm, client });
    const sell = (tx: unknown) => orm.sell(tx, saleTo('ann'));
    await holdfast.withLock('a', async (tx: Foreign) => {
      // Only Prisma 7 supports nested transactions.
      await (tx.$transaction?.(sell) ?? sell(tx));
      await holdfast.withLock('b', sell);
      // Prisma batches the requests that are made in the same tick.
      await Promise.all([
        tx.sale.findMany(),
        holdfast.outside(() => client.$transaction([client.sale.findMany()])),
      ]);
    });
    for (const method of ['deleteMany', 'updateMany', 'count'])
      await expect(holdfast.withLock('a', (tx: Foreign) => tx.sale[method]({}))).rejects.toThrow(
        REFUSED,
      );
    expect(await customers()).toEqual(['ann', 'ann']);
    await holdfast.withLock('a', () => holdfast.outside(() => client.sale.deleteMany()));
    expect(await customers(), 'control').toEqual(['deleted', 'deleted']);
  });

  describe('Sequelize', () => {
    it('rejects every attempt to escape the transaction', () =>
      expectRefused(openSequelizeCls, ({ client }) => [
        () => client.query(INSERT, { transaction: null }),
        () => client.models.sales!.create({ ...saleTo('ann') }, { transaction: null }),
        () =>
          client.transaction({ isolationLevel: Transaction.ISOLATION_LEVELS.SERIALIZABLE }, () =>
            client.query(INSERT),
          ),
      ]));

    it("rolls inner transactions back along with the callback's transaction", async () => {
      const { orm, holdfast, sell } = await setUp(openSequelizeCls);
      const hook = vi.fn();
      const failing = holdfast.withLock('a', async () => {
        await orm.client.transaction(() => sell('managed'));
        const transaction = await orm.client.transaction();
        transaction.afterCommit(hook);
        await orm.client.query(INSERT, { transaction });
        await transaction.commit().then(fail);
      });
      await expect(failing).rejects.toThrow(NO);
      expect(await customers()).toEqual([]);
      expect(hook).not.toHaveBeenCalled();
    });

    it('undoes everything in a failed inner transaction, and nothing else', async () => {
      const { orm, holdfast, sell } = await setUp(openSequelizeCls, 1);
      const seen: string[][] = [];
      const service = (customer: string, next?: () => Promise<unknown>) =>
        orm.client.transaction(async (tx) => {
          tx.afterCommit(async () => void seen.push(await customers()));
          await sell(customer).then(next);
        });
      await holdfast.withLock('a', async () => {
        await expect(service('cy', () => service('dan').then(fail))).rejects.toThrow(NO);
        await Promise.all([service('ann'), service('bob')]);
      });
      expect(seen).toEqual(Array(2).fill(['ann', 'bob']));
    });

    it('fails if an inner rollback has undone the write of a parallel task', async () => {
      const { orm, holdfast, sell } = await setUp(openSequelizeCls);
      const failing = holdfast.withLock('a', async () => {
        await sell('ann');
        const inner = await orm.client.transaction();
        // A query's declared type doesn't reliably say whether it writes.
        await orm.client.query(INSERT, { type: 'SELECT' }).catch(() => {});
        await inner.rollback();
      });
      await expect(failing).rejects.toThrow('one after the other');
      expect(await customers()).toEqual([]);
    });
  });

  describe('MikroORM', () => {
    const insertRaw = (builder: Foreign) =>
      builder.raw?.(INSERT) ?? builder.insertInto('sales').values(saleTo('raw')).execute();
    const builderOf = (em: Foreign) => em.getKnex?.() ?? em.getKysely?.() ?? em.getClient();

    it('rejects every attempt to escape the transaction', () =>
      expectRefused(openMikroOrmContext, ({ client: { em }, sales }) => [
        () => em.fork().insert(sales, { ...saleTo('ann') }),
        () => em.fork().transactional((inner) => inner.execute(INSERT)),
        () => em.getConnection().execute(INSERT),
        () => insertRaw(builderOf(em.fork())),
      ]));

    it('keeps the query builder of tx in its transaction', async () => {
      const { holdfast } = await setUp(openMikroOrmContext);
      const work = async (tx: Foreign) => {
        for (const owner of [tx, tx.fork(), tx.getConnection()]) await insertRaw(builderOf(owner));
      };
      await expect(holdfast.withLock('a', (tx) => work(tx).then(fail))).rejects.toThrow(NO);
      expect(await customers()).toEqual([]);
      await holdfast.withLock('a', work);
      expect(await customers()).toHaveLength(3);
    });
  });

  it.each(Object.keys(database.clients))(
    "the `context` option's AsyncLocalStorage holds the tx of %s",
    async (name) => {
      const orm = await openOrm<Opened>(database.clients[name]!);
      const context = new AsyncLocalStorage();
      const holdfast = await openHoldfast(orm, { context });
      const sell = (customer: string) =>
        orm.sell(context.getStore() ?? orm.client, saleTo(customer));
      const failing = holdfast.withLock('a', async () => {
        await holdfast.outside(() => sell('audit'));
        await holdfast.withLock('b', () => sell('nested'));
        await sell('bob').then(fail);
      });
      await expect(failing).rejects.toThrow(NO);
      expect(await customers()).toEqual(['audit', 'nested']);
    },
  );

  describe('opening a guard', () => {
    /** Wraps a method so that each of its results is modified. */
    function alter(owner: Foreign, method: string, change: (result: Foreign) => unknown): void {
      const original = owner[method];
      owner[method] = function (...args: unknown[]) {
        const result = original.apply(this, args);
        change(result);
        return result;
      };
    }
    const alterRunner = (change: (runner: Foreign, source: Foreign) => unknown) => (orm: Foreign) =>
      alter(orm.client, 'createQueryRunner', (runner) => change(runner, orm.client));
    const toPool = (target: Foreign, source: Foreign) =>
      Object.assign(target, { query: (text: string) => source.query(text) });

    it.each<[string, Open<Opened>, (orm: Foreign) => unknown]>([
      [
        'a TypeORM manager that uses the pool',
        openTypeorm,
        alterRunner(({ manager }, source) => toPool(manager, source)),
      ],
      [
        'a TypeORM repository that uses the pool',
        openTypeorm,
        alterRunner(({ manager }, source) =>
          alter(manager, 'withRepository', (repository) => toPool(repository, source)),
        ),
      ],
      [
        "a TypeORM that doesn't track transaction depth",
        openTypeorm,
        alterRunner((runner) => delete runner.transactionDepth),
      ],
      [
        "a TypeORM that can't lend a connection",
        openTypeorm,
        ({ client }) => Object.assign(client.driver, { obtainMasterConnection: undefined }),
      ],
      [
        'typeorm-transactional with other hooks',
        openTypeormTransactional,
        ({ options }) =>
          Object.assign(options, { context: { ...transactional, runOnTransactionCommit() {} } }),
      ],
      [
        'a TransactionHost that ignores the transaction',
        openNestjsCls,
        ({ options }) => Object.assign(options.context, { setTxInstance() {} }),
      ],
      [
        'a TransactionHost that lacks an internal member',
        openNestjsCls,
        ({ options }) => Object.assign(options.context, { runWithTransaction: undefined }),
      ],
      [
        'Sequelize without hooks',
        openSequelizeCls,
        ({ client }) => Object.assign(client, { runHooks() {} }),
      ],
      [
        'MikroORM whose global manager ignores the context',
        openMikroOrmContext,
        ({ client }) =>
          alter(client.em, 'fork', (em) =>
            Object.assign(em, { transactional: (work: Foreign) => work(em) }),
          ),
      ],
      [
        'a storage that forgets the transaction',
        openKnex,
        (orm) => {
          const run = (_: unknown, work: () => unknown) => work();
          orm.options = { context: { run, getStore: () => orm.client } };
        },
      ],
    ])('rejects %s', async (_, open, sabotage) => {
      const orm = await openOrm(open);
      sabotage(orm);
      await expect(openHoldfast(orm)).rejects.toMatchObject({ code: 'unsupported' });
    });

    it("rejects MikroORM if its Knex client can't destroy a broken connection", async ({
      skip,
    }) => {
      const orm: Opened = await openOrm(openMikroOrmContext);
      skip(!orm.client.em.getKnex, "MikroORM 7 doesn't use Knex");
      const { client } = orm.client.em.getKnex();
      client.destroyRawConnection = undefined;
      onTestFinished(() => void delete client.destroyRawConnection);
      await expect(openHoldfast(orm)).rejects.toMatchObject({
        code: 'unsupported',
        message: expect.stringContaining('destroyRawConnection'),
      });
    });

    it("doesn't mistake a client with its own `getDialect` helper for Sequelize", async () => {
      const orm = await openOrm(openKnex);
      Object.assign(orm.client, { getDialect: () => database.name });
      const holdfast = await openHoldfast(orm);
      await holdfast.withLock('a', (tx) => orm.sell(tx, saleTo('ann')));
      expect(await customers()).toEqual(['ann']);
    });

    it('suggests a fix for an invalid `context` option', async () => {
      const orm: Opened = await openOrm(openTypeorm);
      await expect(openHoldfast(orm, { context: {} })).rejects.toThrow('TransactionHost');
      await expect(openHoldfast(orm, { context: transactional })).rejects.toThrow(
        'addTransactionalDataSource',
      );
    });

    it("doesn't trigger TypeORM or MikroORM subscribers", async () => {
      const heard = vi.fn();
      const subscriber = {
        beforeFlush: heard,
        beforeTransactionStart: heard,
        afterTransactionCommit: heard,
        afterTransactionRollback: heard,
      };
      const typeorm = await openOrm(openTypeormTransactional);
      const mikroOrm = await openOrm(openMikroOrmContext);
      typeorm.client.subscribers.push(subscriber);
      mikroOrm.client.em.getEventManager().registerSubscriber(subscriber);
      const guards = [await openHoldfast<Opened>(typeorm), await openHoldfast<Opened>(mikroOrm)];
      expect(heard).not.toHaveBeenCalled();
      for (const holdfast of guards) await holdfast.withLock('a', () => {});
      expect(heard, 'control').toHaveBeenCalledTimes(5);
    });
  });
});
