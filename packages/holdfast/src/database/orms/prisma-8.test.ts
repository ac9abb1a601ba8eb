/**
 * Tests what's specific to Prisma 8. The cases that every client has to pass are in
 * `test/suites/database`.
 */
import { setTimeout as pause } from 'node:timers/promises';
import postgresServerless from '@prisma/orm-postgres/serverless';
import pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { customersOf, openPool } from '#support/orms/database.ts';
import { createPrisma8, type Prisma8, toPlan } from '#support/orms/prisma-8.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { type Postgres, startPostgres } from '#support/servers/postgres.ts';
import { createHoldfast } from '../postgres/index.ts';

const TTL_MS = 2_000;

describe.skipIf(!hasPostgres)('Prisma 8', () => {
  let server: Postgres;
  let admin: pg.Pool;
  beforeAll(async () => {
    server = await startPostgres();
    admin = openPool(server.url);
    await admin.query('create table sales (id serial primary key, seat text, customer text)');
  });
  afterAll(async () => {
    await admin?.end();
    await server?.stop();
  });
  beforeEach(async () => void (await admin.query('delete from sales')));

  const customers = () => customersOf(admin, '1');
  const sell = ({ orm }: Pick<Prisma8, 'orm'>, customer: string) =>
    orm.public.Sale.create({ seat: '1', customer });

  async function open(options: object = {}, ttl = '10s') {
    const db = createPrisma8({ url: server.url, ...options });
    onTestFinished(() => db.close());
    const holdfast = await createHoldfast(db, { ttl, log() {} });
    onTestFinished(() => holdfast.close());
    return { db, holdfast };
  }

  it("doesn't give Holdfast's connection to a transaction that starts at the same time", async () => {
    const { db, holdfast } = await open();
    const failure = new Error('no');
    const failing = () =>
      holdfast.withLock('a', async (tx) => {
        await Promise.all([sell(tx, 'rolled back'), db.transaction((own) => sell(own, 'own'))]);
        throw failure;
      });
    const pair = () =>
      Promise.all([
        expect(failing()).rejects.toBe(failure),
        db.transaction((tx) => sell(tx, 'own')),
      ]);
    await Promise.all(Array.from({ length: 3 }, pair));
    expect(await customers()).toEqual(Array(6).fill('own'));
  });

  it("ignores the client's transaction timeout and isolation level", async () => {
    const transactionOptions = { timeout: 1, isolationLevel: 'Serializable' };
    const { holdfast } = await open({ transactionOptions });
    await holdfast.withLock('a', async (tx) => {
      await pause(50);
      const insert = `insert into sales values (0, '1', current_setting('transaction_isolation'))`;
      await tx.execute(toPlan(tx, insert));
    });
    expect(await customers()).toEqual(['read committed']);
  });

  it("runs the client's middleware for the callback's statements", async () => {
    const statements: string[] = [];
    const beforeEncode = async ({ sql }: { sql: string }) => void statements.push(sql);
    const middleware = [{ name: 'log', familyId: 'sql', beforeEncode }];
    const { holdfast } = await open({ middleware });
    statements.length = 0;
    await holdfast.withLock('a', (tx) => sell(tx, 'ann'));
    expect(statements).toEqual([expect.stringMatching(/^insert into .*sales/i)]);
  });

  it('shares prepared statements with the pool', async () => {
    const { db, holdfast } = await open({ poolOptions: { max: 1 } });
    const prepare = (column: 'seat' | 'customer') =>
      db.prepare({}, () => db.sql.public.sales.select(column).build());
    const [seats, names] = [await prepare('seat'), await prepare('customer')];
    await sell(db, 'ann');
    expect(await seats.query(db.runtime(), {})).toEqual([{ seat: '1' }]);
    const read = () => holdfast.withLock('a', (tx) => [names.query(tx, {}), seats.query(tx, {})]);
    for (const rows of [await read(), await read()])
      expect(rows).toEqual([[{ customer: 'ann' }], [{ seat: '1' }]]);
    expect(
      await holdfast.withLock('a', (tx) =>
        tx.execute(toPlan(tx, 'select from pg_prepared_statements')),
      ),
    ).toEqual({ affectedRows: 2 });
  });

  it('reads through a cursor, but not after the callback was stopped', async () => {
    const { holdfast } = await open({ cursor: { batchSize: 1 }, poolOptions: { max: 1 } });
    const controller = new AbortController();
    const stopped = holdfast.withLock(
      'a',
      async (tx) => {
        for (const customer of ['ann', 'bob']) await sell(tx, customer);
        for await (const _ of tx.orm.public.Sale.all()) break;
        expect(await tx.orm.public.Sale.all()).toHaveLength(2);
        controller.abort();
        await expect(sell(tx, 'late')).rejects.toMatchObject({ code: 'cancelled' });
      },
      { signal: controller.signal },
    );
    await expect(stopped).rejects.toMatchObject({ code: 'cancelled', outcome: 'rejected' });
    await holdfast.withLock('a', (tx) => sell(tx, 'next'));
    expect(await customers()).toEqual(['next']);
  });

  it('keeps a leadership while the pool is exhausted for three TTLs', async () => {
    const { db, holdfast } = await open({ poolOptions: { max: 3 } }, `${TTL_MS}ms`);
    const leadership = await holdfast.election('poller').campaign();
    const connections = await Promise.all([1, 2, 3].map(() => db.runtime().connection()));
    const waiting = Promise.resolve(sell(db, 'waiting'));
    await pause(3 * TTL_MS);
    const sold = await customers();
    for (const connection of connections) await connection.release();
    await waiting;
    await holdfast.withFence(leadership, (tx) => sell(tx, 'leader'));
    expect([sold, await customers()]).toEqual([[], ['waiting', 'leader']]);
  });

  it('rejects a client that has a single connection', async () => {
    await using db = createPrisma8({ pg: new pg.Client(server.url) });
    await expect(createHoldfast(db)).rejects.toMatchObject({
      code: 'unsupported',
      message: expect.stringContaining('a single connection'),
    });
  });

  it('rejects the serverless client and its connections', async () => {
    const serverless = postgresServerless({ contract: createPrisma8({}).contract });
    await using connection = await serverless.connect({ url: server.url });
    for (const client of [serverless, connection])
      await expect(createHoldfast(client as never)).rejects.toMatchObject({ code: 'unsupported' });
  });

  it("rejects a client that doesn't have a database yet", async () => {
    await using db = createPrisma8({});
    await expect(createHoldfast(db)).rejects.toMatchObject({
      code: 'invalid-argument',
      message: expect.stringContaining('Create the client with a `url`'),
    });
    await db.connect({ url: server.url });
    await (await createHoldfast(db)).close();
  });
});
