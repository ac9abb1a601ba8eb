/** Tests that Mongoose writes can't escape a guarded transaction. */

import { Mongoose } from 'mongoose';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { type Mongo, startMongo } from '#support/servers/mongodb.ts';
import { openMemoryBackend } from '../../backend/memory.ts';
import { connect } from '../../index.ts';
import { createHoldfast } from './index.ts';

const FAILURE = new Error('the work has failed');
const REFUSAL = { code: 'invalid-argument', message: expect.stringContaining('holdfast.outside') };
const PAID = { isPaid: true };
const fail = () => Promise.reject(FAILURE);

let server: Mongo;

/** Creates the model and a second session before it opens the guard. */
async function open({ hasStorage = true } = {}) {
  const mongoose = new Mongoose();
  mongoose.set('transactionAsyncLocalStorage', hasStorage);
  const Order = mongoose.model(
    'Order',
    new mongoose.Schema({ isPaid: Boolean, count: Number, items: [String] }),
  );
  const { connection } = await mongoose.connect(server.url);
  onTestFinished(() => mongoose.disconnect());
  await Order.init();
  for (const collection of await connection.db!.collections()) await collection.deleteMany();
  const order = await Order.create({ isPaid: false });
  const second = await mongoose.startSession();
  const locks = await connect(openMemoryBackend());
  onTestFinished(() => locks.close());
  const holdfast = await createHoldfast(mongoose, { locks });
  onTestFinished(() => holdfast.close());
  return {
    mongoose,
    connection,
    Order,
    order,
    second,
    locks,
    holdfast,
    countPaid: () => Order.countDocuments(PAID),
  };
}

const EXITS: Record<string, (scene: Awaited<ReturnType<typeof open>>) => PromiseLike<unknown>> = {
  'an undefined session': ({ Order }) => Order.updateOne({}, PAID, { session: undefined as never }),
  'save with an undefined session': ({ order }) =>
    order.set(PAID).save({ session: undefined as never }),
  'session(null)': ({ Order }) => Order.findOneAndUpdate({}, PAID).session(null),
  'Model.collection': ({ Order }) => Order.collection.insertOne({ ...PAID }),
  'a second session': ({ Order, second }) => Order.insertMany([PAID], { session: second }),
  'connection.transaction': ({ Order, connection }) =>
    connection.transaction(() => Order.create(PAID)),
  'connection.bulkWrite': ({ connection }) =>
    connection.bulkWrite([{ model: 'Order', name: 'insertOne', document: PAID }] as never, {
      session: undefined as never,
    }),
  useDb: ({ connection }) =>
    connection
      .useDb('test')
      .collection('orders')
      .insertOne({ ...PAID }),
  $merge: ({ Order }) =>
    Order.aggregate([{ $set: PAID }, { $merge: { into: 'orders' } }]).option({
      session: undefined as never,
    }),
};

describe.skipIf(!installed('mongod'))('Mongoose', { timeout: 30_000 }, () => {
  beforeAll(async () => {
    server = await startMongo({ hasLogin: true });
  }, 90_000);
  afterAll(() => server?.stop());

  test.each(Object.keys(EXITS))(
    'a write that escapes the transaction through %s is rejected, even after the callback has failed',
    async (name) => {
      const scene = await open();
      const write = async () => await EXITS[name]!(scene);
      const ended = Promise.withResolvers<void>();
      let leftover: Promise<unknown> | undefined;
      const work = () => {
        leftover = ended.promise.then(write);
        return write();
      };
      await expect(scene.holdfast.withLock('a', work)).rejects.toMatchObject(REFUSAL);
      ended.resolve();
      await expect(leftover).rejects.toMatchObject(REFUSAL);
      expect(await scene.countPaid()).toBe(0);
      await write();
      expect(await scene.countPaid()).toBe(1);
    },
  );

  test('without `transactionAsyncLocalStorage`, a query that omits the session is rejected instead of deadlocking', async () => {
    const { holdfast, Order } = await open({ hasStorage: false });
    const call = holdfast.withLock('a', async (session) => {
      await Order.updateOne({}, { count: 1 }, { session });
      await Order.updateOne({}, PAID, { maxTimeMS: 5_000 });
    });
    await expect(call).rejects.toMatchObject(REFUSAL);
  });

  test.each([true, false])(
    'writes in `holdfast.outside` survive a rollback (transactionAsyncLocalStorage: %s)',
    async (hasStorage) => {
      const { holdfast, Order, countPaid } = await open({ hasStorage });
      const call = holdfast.withLock('a', async (session) => {
        await holdfast.outside(() => Order.updateOne({}, PAID));
        await holdfast.outside(() => Order.create(PAID));
        await Order.create([PAID], hasStorage ? {} : { session });
        await fail();
      });
      await expect(call).rejects.toBe(FAILURE);
      expect(await countPaid()).toBe(2);
    },
  );

  test('unrelated requests can still write while a `withLock` callback is running', async () => {
    const { holdfast, Order, connection, countPaid } = await open();
    const [started, ended] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const request = started.promise
      .then(() => Order.create(PAID))
      .then(() => connection.transaction(() => Order.create(PAID)));
    let task: Promise<unknown> | undefined;
    await holdfast.withLock('a', async () => {
      task = ended.promise.then(() => Order.create(PAID));
      started.resolve();
      await request;
    });
    ended.resolve();
    await task;
    expect(await countPaid()).toBe(3);
  });

  test.each([true, false])(
    'a returned document is usable after the commit (transactionAsyncLocalStorage: %s)',
    async (hasStorage) => {
      const { holdfast, Order } = await open({ hasStorage });
      const order = await holdfast.withLock('a', (session) =>
        Order.findOne({}, null, hasStorage ? {} : { session }).orFail(),
      );
      order.items = ['tea'];
      order.items.push('milk');
      await order.save();
      expect((await Order.findOne().lean())?.items).toEqual(['tea', 'milk']);
    },
  );

  test("a document from a rolled-back transaction can't be saved later without its session", async () => {
    const { holdfast, order, countPaid } = await open();
    await expect(
      holdfast.withLock('a', (session) => order.set(PAID).save({ session }).then(fail)),
    ).rejects.toBe(FAILURE);
    await expect(order.save()).rejects.toMatchObject({
      code: 'closed',
      message: expect.stringContaining('load it again'),
    });
    expect(await countPaid()).toBe(0);
  });

  test("concurrent payment effects don't report success if their `store` was rolled back", async () => {
    const { holdfast, Order, order: counter, countPaid } = await open();
    const orders = await Order.create([{}, {}, {}, {}]);
    const allSaved = Promise.withResolvers<void>();
    let saves = 0;
    let charges = 0;
    const pay = async ({ id }: { id: string }) => {
      const order = await Order.findById(id).orFail();
      const store = async () => {
        await order.set(PAID).save();
        if (++saves === orders.length) allSaved.resolve();
        await allSaved.promise;
        await Order.updateOne({ _id: counter._id }, { $inc: { count: 1 } });
      };
      await holdfast.effect(id, () => ++charges, { payload: null, store });
    };
    const outcomes = await Promise.all(
      orders.map((order) =>
        pay(order).then(
          () => 'paid',
          ({ code }) => code,
        ),
      ),
    );
    expect([outcomes.sort(), await countPaid()]).toEqual([
      ['conflict', 'conflict', 'conflict', 'paid'],
      1,
    ]);
    for (const order of orders) await pay(order);
    expect([await countPaid(), charges]).toEqual([4, 4]);
  });

  test("after a write conflict in an effect's `store`, the error says to reload the documents", async () => {
    const { holdfast, Order, order, countPaid } = await open();
    const counter = await Order.create({ count: 0 });
    const raise = () => Order.updateOne({ _id: counter._id }, { $inc: { count: 1 } });
    const store = async () => {
      await order.set(PAID).save();
      await holdfast.outside(raise);
      await raise();
    };
    await expect(holdfast.effect('pay', () => 1, { payload: null, store })).rejects.toMatchObject({
      code: 'conflict',
      message: expect.stringContaining('Reload your documents before you try again'),
    });
    const reloaded = await Order.findById(order._id).orFail();
    await holdfast.effect('pay', fail, {
      payload: null,
      store: async () => void (await reloaded.set(PAID).save()),
    });
    expect(await countPaid()).toBe(1);
  });

  test.each<[string, (mongoose: Mongoose) => unknown]>([
    [
      'has other collections',
      ({ connection }) =>
        Object.assign(connection, {
          collection: (name: string) => connection.db!.collection(name),
        }),
    ],
    [
      'tracks no documents',
      ({ connection }) => Object.assign(connection, { transaction: (run: () => unknown) => run() }),
    ],
    [
      'keeps its storage elsewhere',
      (mongoose) => Reflect.deleteProperty(mongoose, 'transactionAsyncLocalStorage'),
    ],
  ])('rejects a Mongoose instance that %s', async (_, change) => {
    const { mongoose, locks } = await open();
    change(mongoose);
    await expect(createHoldfast(mongoose, { locks })).rejects.toMatchObject({
      code: 'unsupported',
    });
  });
});
