/**
 * Tests that guarded transactions get the same hooks, flushes, and contexts as an ORM's own
 * transactions.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { MikroORM, EntitySchema as MikroSchema, RequestContext } from '@mikro-orm/postgresql';
import { Sequelize } from 'sequelize';
import { DataSource, EntitySchema } from 'typeorm';
import { describe, expect, it, onTestFinished } from 'vitest';
import { customersOf, openPool } from '#support/orms/database.ts';
import { type Library, openMikroOrm, openSequelize, openTypeorm } from '#support/orms/libraries.ts';
import { hasPostgres, usePostgres } from '#support/postgres-backend.ts';
import { createHoldfast as createMysqlHoldfast } from '../mysql/index.ts';
import { createHoldfast as createPostgresHoldfast } from '../postgres/index.ts';
import type { Foreign } from './foreign.ts';

const ANN = { seat: '1', customer: 'ann' };
const fail = () => Promise.reject(new Error('no'));

describe.skipIf(!hasPostgres)('the callback', () => {
  const { servers } = usePostgres();

  async function setUp<L extends Library>(open: (url: string, max: number) => Promise<L>) {
    const pool = openPool(servers.direct.url);
    await pool.query(
      'drop table if exists sales; create table sales (id serial primary key, seat text, customer text)',
    );
    const orm = await open(servers.direct.url, 3);
    const holdfast = await createPostgresHoldfast<L['client']>(orm.client);
    onTestFinished(() =>
      holdfast
        .close()
        .then(orm.close)
        .then(() => pool.end()),
    );
    await expect(createMysqlHoldfast(orm.client)).rejects.toMatchObject({ code: 'unsupported' });
    return { orm, holdfast, pool, customers: () => customersOf(pool, '1') };
  }

  it('with MikroORM has its changes flushed before the commit, and never after it', async () => {
    const { orm, holdfast, customers } = await setUp(openMikroOrm);
    await expect(
      holdfast.withLock('a', () => orm.client.em.insert(orm.sales, { ...ANN }).then(fail)),
    ).rejects.toThrow(/^no$/);
    const { em, sale } = await holdfast.withLock('a', (em) => ({
      em,
      sale: orm.client.em.create(orm.sales, ANN),
    }));
    sale.customer = 'late';
    await expect(em.flush()).rejects.toThrow();
    expect(await customers()).toEqual(['ann']);
  });

  it("with MikroORM doesn't see entities that were cached before it got the lock", async () => {
    const { orm, holdfast, pool } = await setUp(openMikroOrm);
    const rename = (name: string) => pool.query('update sales set customer = $1', [name]);
    const request = orm.client.em.fork();
    const read = async (em: typeof request) => (await em.findOneOrFail(orm.sales, 1)).customer;
    await orm.sell(request, ANN);
    await read(request);
    await rename('bob');
    expect(await read(request), 'control').toBe('ann');
    const ofRequest = await createPostgresHoldfast(request);
    expect(await ofRequest.withLock('a', read).finally(ofRequest.close)).toBe('bob');
    const joining = holdfast.withLock('a', (em) => holdfast.withLock('b', read, { tx: em }));
    await expect(joining).rejects.toThrow('withLock([a, b], callback)');
  });

  it("with MikroORM can't escape its transaction", async () => {
    const { orm, holdfast, customers } = await setUp(openMikroOrm);
    type Manager = typeof orm.client.em;
    const escapes: ((em: Manager) => Promise<unknown>)[] = [
      (em) => em.begin().then(() => em.commit()),
      (em) => em.rollback(),
      () => orm.client.em.rollback(),
      (em) => em.transactional((inner) => inner.rollback()),
      (em) => em.transactional(() => {}, { propagation: 'requires_new' as never }),
    ];
    for (const leave of escapes) {
      const failing = holdfast.withLock('a', async (em) => {
        await expect(leave(em)).rejects.toThrow("isn't allowed");
        await orm.sell(em, ANN);
        await orm.sell(em.fork(), ANN);
        await fail();
      });
      await expect(failing).rejects.toThrow(/^no$/);
    }
    expect(await customers()).toEqual([]);
  });

  it('with MikroORM runs raw `getConnection().execute` statements inside its transaction', async () => {
    const { holdfast, customers } = await setUp(openMikroOrm);
    const insert = "insert into sales (seat, customer) values ('1', 'ann')";
    await expect(
      holdfast.withLock('a', (em) => em.getConnection().execute(insert).then(fail)),
    ).rejects.toThrow(/^no$/);
    expect(await customers()).toEqual([]);
  });

  it("with MikroORM fails if it changes one of its caller's entities, which wouldn't be saved", async () => {
    const { orm, holdfast, customers } = await setUp(openMikroOrm);
    const { em } = orm.client;
    await orm.sell(em.fork(), ANN);
    await RequestContext.create(em, async () => {
      const sale = await em.findOneOrFail(orm.sales, 1);
      const changing = holdfast.withLock('a', async (tx) => {
        await tx.refresh(sale);
        sale.customer = 'bob';
      });
      await expect(changing).rejects.toThrow('load the entity again');
      await expect(holdfast.withLock('a', fail)).rejects.toThrow('Flush before the call');
      await em.flush();
      em.getReference(orm.sales, 99 as never);
      await holdfast.withLock('a', (tx) => orm.sell(tx, ANN));
    });
    expect(await customers()).toEqual(['bob', 'ann']);
  });

  it("with MikroORM fails if it changes a collection of its caller's entity", async () => {
    const parts = new MikroSchema<Foreign>({
      name: 'piece',
      properties: {
        id: { type: 'number', primary: true },
        fits: { kind: 'm:n', entity: (): Foreign => parts },
      },
    });
    const orm = await MikroORM.init({ clientUrl: servers.direct.url, entities: [parts] });
    onTestFinished(() => orm.close());
    await orm.em.execute(await orm.schema.getCreateSchemaSQL({ wrap: false }));
    await orm.em.execute('insert into piece values (1)');
    await using holdfast = await createPostgresHoldfast(orm);
    await RequestContext.create(orm.em, async () => {
      const part = await orm.em.findOneOrFail(parts, 1, { populate: ['fits'] });
      await holdfast.withLock('a', (tx) => tx.count(parts));
      await expect(holdfast.withLock('a', () => part.fits.add(part))).rejects.toThrow(
        'load the entity again',
      );
    });
  });

  it("can't bypass its transaction by reading from a TypeORM or MikroORM replica", async () => {
    const { url } = servers.direct;
    const replication = { master: { url }, slaves: [{ url }] };
    const source = await new DataSource({ type: 'postgres', replication }).initialize();
    onTestFinished(() => source.destroy());
    const discovery = { warnWhenNoEntities: false };
    const orm = await MikroORM.init({
      clientUrl: url,
      entities: [],
      discovery,
      replicas: [{ clientUrl: url }],
    });
    onTestFinished(() => orm.close());
    const readTypeorm = () =>
      source.createQueryBuilder().select('1').from('pg_am', 'a').getRawOne();
    const readMikroOrm = () => orm.em.getConnection('read').execute('select 1');
    for (const [client, read] of [
      [source, readTypeorm],
      [orm, readMikroOrm],
    ] as const) {
      await using holdfast = await createPostgresHoldfast(client, {
        context: new AsyncLocalStorage(),
      });
      await expect(holdfast.withLock('a', read)).rejects.toThrow('holdfast.outside');
      await holdfast.withLock('a', () => holdfast.outside(read));
    }
  });

  it('with TypeORM returns entities whose lazy relations still load after the commit', async () => {
    class Part {
      declare id: number;
      declare parent: Promise<Part>;
    }
    const schema = new EntitySchema<Part>({
      name: 'Part',
      target: Part,
      columns: { id: { type: Number, primary: true } },
      relations: { parent: { type: 'many-to-one', target: 'Part', lazy: true } },
    });
    const source = await new DataSource({
      type: 'postgres',
      url: servers.direct.url,
      entities: [schema],
      synchronize: true,
    }).initialize();
    const holdfast = await createPostgresHoldfast(source);
    onTestFinished(() => holdfast.close().then(() => source.destroy()));
    await source.query('insert into part values (1, null), (2, 1)');
    const { tx, part } = await holdfast.withLock('a', async (tx) => ({
      tx,
      part: await tx.findOneByOrFail(Part, { id: 2 }),
    }));
    expect((await part.parent).id).toBe(1);
    await expect(tx.save(Part, { id: 3 })).rejects.toThrow();
    await expect(tx.delete(Part, 2)).rejects.toThrow();
  });

  it("releases its connection before Sequelize's `afterCommit` hook runs", async () => {
    const { holdfast } = await setUp(openSequelize);
    const calls = ['a', 'b'].map((name) =>
      holdfast.withLock(name, (tx) =>
        tx.afterCommit(() => holdfast.withLock(name, fail, { waitTimeout: '2s' })),
      ),
    );
    await Promise.all(calls.map((call) => expect(call).rejects.toThrow(/^no$/)));
  });

  it('runs `afterCommit` once each for an idempotency key, a checkpoint, and an effect', async () => {
    const { holdfast } = await setUp(openSequelize);
    let hooks = 0;
    const store = (tx: { afterCommit(hook: () => void): void }) =>
      void tx.afterCommit(() => hooks++);
    const jobs = holdfast.defineJob('j', (_, job) => job.saveCheckpoint(1, store), {
      initialCheckpoint: 0,
    });
    onTestFinished(() => jobs.stop());
    for (let round = 0; round < 2; round++) {
      await holdfast.withIdempotencyKey('o', store);
      await jobs.enqueueAndWait(undefined, { id: 'a' });
      await holdfast.effect('e', () => 1, { payload: null, store });
    }
    expect(hooks).toBe(3);
  });

  it('with TypeORM commits the writes of entity subscribers in the same transaction', async () => {
    const { orm, holdfast, customers } = await setUp(openTypeorm);
    const seen: unknown[] = [];
    orm.client.subscribers.push({
      beforeTransactionCommit: async ({ manager }) => await orm.sell(manager, ANN),
      afterTransactionCommit: async () => seen.push(await customers()),
      afterTransactionRollback: () => void seen.push('rollback'),
    });
    await holdfast.withLock('a', () => {});
    await expect(holdfast.withLock('a', fail)).rejects.toThrow(/^no$/);
    expect(seen).toEqual([['ann'], 'rollback']);
  });

  it("with Sequelize doesn't need `transaction` under `useCLS`, and supports `afterCommit`", async () => {
    const { orm, holdfast, customers } = await setUp(openSequelize);
    const sellAndFail = () =>
      expect(holdfast.withLock('a', () => orm.sell(orm.client, ANN).then(fail))).rejects.toThrow(
        /^no$/,
      );
    await sellAndFail();
    expect(await customers(), 'control').toEqual(['ann']);
    const storage = new AsyncLocalStorage<Map<string, unknown>>();
    Sequelize.useCLS({
      bind() {},
      run: (work: () => void) => storage.run(new Map(), work),
      get: (key: string) => storage.getStore()?.get(key),
      set: (key: string, value: unknown) => storage.getStore()?.set(key, value),
    });
    onTestFinished(() => void Object.assign(Sequelize, { _cls: undefined }));
    await sellAndFail();
    const seen: string[] = [];
    await holdfast.withLock('a', (tx) => {
      tx.afterCommit(async () => void seen.push(...(await customers())));
      return orm.sell(tx, { ...ANN, customer: 'bob' });
    });
    expect(seen).toEqual(['ann', 'bob']);
  });
});
