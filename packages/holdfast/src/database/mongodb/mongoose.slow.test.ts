import { Mongoose } from 'mongoose';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { installed } from '../../../../../test/support/servers/daemon.ts';
import { type Mongo, startMongo } from '../../../../../test/support/servers/mongodb.ts';
import { deferred } from '../../base/deferred.ts';
import { openMemoryEngine } from '../../engine/memory.ts';
import { connect } from '../../index.ts';
import { guardMongo } from './index.ts';

const FAILURE = new Error('the work has failed');
const REFUSAL = { code: 'invalid-argument', message: expect.stringContaining('db.outside') };
const PAID = { isPaid: true };
const fail = () => Promise.reject(FAILURE);

let server: Mongo;

/** The model and the second session exist before the guard. */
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
  const locks = await connect(openMemoryEngine());
  onTestFinished(() => locks.close());
  const db = await guardMongo(mongoose, { locks });
  onTestFinished(() => db.close());
  return {
    mongoose,
    connection,
    Order,
    order,
    second,
    locks,
    db,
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
    'a write through %s is refused in the work, and after failed work',
    async (name) => {
      const scene = await open();
      const write = async () => await EXITS[name]!(scene);
      const ended = deferred<void>();
      let leftover: Promise<unknown> | undefined;
      const work = () => {
        leftover = ended.promise.then(write);
        return write();
      };
      await expect(scene.db.withLock('a', work)).rejects.toMatchObject(REFUSAL);
      ended.resolve();
      await expect(leftover).rejects.toMatchObject(REFUSAL);
      expect(await scene.countPaid()).toBe(0);
      await write();
      expect(await scene.countPaid()).toBe(1);
    },
  );

  test('without the storage, a forgotten session is refused instead of waiting for its own transaction', async () => {
    const { db, Order } = await open({ hasStorage: false });
    const call = db.withLock('a', async (session) => {
      await Order.updateOne({}, { count: 1 }, { session });
      await Order.updateOne({}, PAID, { maxTimeMS: 5_000 });
    });
    await expect(call).rejects.toMatchObject(REFUSAL);
  });

  test.each([true, false])(
    'outside writes survive a rollback (storage: %s)',
    async (hasStorage) => {
      const { db, Order, countPaid } = await open({ hasStorage });
      const call = db.withLock('a', async (session) => {
        await db.outside(() => Order.updateOne({}, PAID));
        await db.outside(() => Order.create(PAID));
        await Order.create([PAID], hasStorage ? {} : { session });
        await fail();
      });
      await expect(call).rejects.toBe(FAILURE);
      expect(await countPaid()).toBe(2);
    },
  );

  test('other requests write freely during the work, and its own tasks after the commit', async () => {
    const { db, Order, connection, countPaid } = await open();
    const [started, ended] = [deferred<void>(), deferred<void>()];
    const request = started.promise
      .then(() => Order.create(PAID))
      .then(() => connection.transaction(() => Order.create(PAID)));
    let task: Promise<unknown> | undefined;
    await db.withLock('a', async () => {
      task = ended.promise.then(() => Order.create(PAID));
      started.resolve();
      await request;
    });
    ended.resolve();
    await task;
    expect(await countPaid()).toBe(3);
  });

  test.each([true, false])(
    'a returned document is usable after the commit (storage: %s)',
    async (hasStorage) => {
      const { db, Order } = await open({ hasStorage });
      const order = await db.withLock('a', (session) =>
        Order.findOne({}, null, hasStorage ? {} : { session }).orFail(),
      );
      order.items = ['tea'];
      order.items.push('milk');
      await order.save();
      expect((await Order.findOne().lean())?.items).toEqual(['tea', 'milk']);
    },
  );

  test('a document of failed work is not saved without its session', async () => {
    const { db, order, countPaid } = await open();
    await expect(
      db.withLock('a', (session) => order.set(PAID).save({ session }).then(fail)),
    ).rejects.toBe(FAILURE);
    await expect(order.save()).rejects.toMatchObject({
      code: 'closed',
      message: expect.stringContaining('load it again'),
    });
    expect(await countPaid()).toBe(0);
  });

  test('of four simultaneous payments, none succeeds while its order stays unpaid', async () => {
    const { db, Order, order: counter, countPaid } = await open();
    const orders = await Order.create([{}, {}, {}, {}]);
    const allSaved = deferred<void>();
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
      await db.effect(id, () => ++charges, { payload: null, store });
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

  test('after a write conflict in store, the error says to reload the documents', async () => {
    const { db, Order, order, countPaid } = await open();
    const counter = await Order.create({ count: 0 });
    const raise = () => Order.updateOne({ _id: counter._id }, { $inc: { count: 1 } });
    const store = async () => {
      await order.set(PAID).save();
      await db.outside(raise);
      await raise();
    };
    await expect(db.effect('pay', () => 1, { payload: null, store })).rejects.toMatchObject({
      code: 'conflict',
      message: expect.stringContaining('Reload your documents before you try again'),
    });
    const reloaded = await Order.findById(order._id).orFail();
    await db.effect('pay', fail, {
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
  ])('a Mongoose that %s is refused', async (_, change) => {
    const { mongoose, locks } = await open();
    change(mongoose);
    await expect(guardMongo(mongoose, { locks })).rejects.toMatchObject({ code: 'unsupported' });
  });
});
