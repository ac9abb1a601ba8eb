/** MongoDB fixtures for the official driver and Mongoose. */
import assert from 'node:assert/strict';
import { type ClientSession, MongoClient } from 'mongodb';
import { Mongoose } from 'mongoose';
import { startMongo } from '#support/servers/mongodb.ts';
import { createHoldfast } from '../../../packages/holdfast/src/database/mongodb/index.ts';
import type { DatabaseClient, OpenClient, Server } from './pair.ts';

const SLEEP = 'sleep(60000)';
const RAISE = { $inc: { n: 1 } };
/**
 * Numbers the sales in order. ObjectIds can't do that, because each copy of the driver has its own
 * counter.
 */
let sales = 0;
let admin: MongoClient;

const COMMON: Pick<DatabaseClient, 'cut' | 'raw'> = {
  cut: (tx) => admin.db('admin').command({ killSessions: [(tx as ClientSession).id] }),
  raw: () => assert.fail('MongoDB has no SQL'),
};

const openDriver: OpenClient = async (url, maxPoolSize) => {
  const client = new MongoClient(url, { maxPoolSize });
  const db = client.db();
  const on = (tx: unknown) => ({ session: tx as ClientSession });
  return {
    ...COMMON,
    guard: (options) => createHoldfast(db, options),
    sell: (tx, sale) => db.collection('sales').insertOne({ ...sale, n: ++sales }, on(tx)),
    countSales: (tx, seat) => db.collection('sales').countDocuments({ seat }, on(tx)),
    raise: (tx, name) => db.collection('counters').updateOne({ name }, RAISE, on(tx)),
    sleep: (tx, seat) => db.collection('sales').findOne({ seat, $where: SLEEP }, on(tx)),
    transact: (callback) => client.withSession((session) => session.withTransaction(callback)),
    close: () => client.close(),
  };
};

function mongooseClient(hasStorage: boolean): OpenClient {
  return async (url, maxPoolSize) => {
    const mongoose = new Mongoose().set('transactionAsyncLocalStorage', hasStorage);
    await mongoose.connect(url, { maxPoolSize });
    const Sale = mongoose.model(
      'Sale',
      new mongoose.Schema({ seat: String, customer: String, n: Number }),
    );
    const Counter = mongoose.model('Counter', new mongoose.Schema({ name: String, n: Number }));
    await Promise.all([Sale.init(), Counter.init()]);
    const on = (tx: unknown) => (hasStorage ? {} : { session: tx as never });
    return {
      ...COMMON,
      guard: (options) => createHoldfast(mongoose, options),
      sell: (tx, sale) => new Sale({ ...sale, n: ++sales }).save(on(tx)),
      countSales: async (tx, seat) => await Sale.countDocuments({ seat }, on(tx)),
      raise: async (tx, name) => await Counter.updateOne({ name }, RAISE, on(tx)),
      sleep: async (tx, seat) => await Sale.findOne({ seat, $where: SLEEP }, null, on(tx)),
      transact: (callback) => mongoose.connection.transaction(callback),
      close: () => mongoose.disconnect(),
    };
  };
}

export async function startMongoShop({ hasLogin = true } = {}): Promise<Server> {
  const server = await startMongo({ hasLogin });
  admin = new MongoClient(server.url);
  const [sold, counters] = [
    await admin.db().createCollection('sales'),
    await admin.db().createCollection('counters'),
  ];
  return {
    url: server.url,
    openDriver,
    readCustomers: (seat) =>
      sold
        .find({ seat })
        .sort('n')
        .map(({ customer }) => customer)
        .toArray(),
    addCounters: (names) => counters.insertMany(names.map((name) => ({ name }))),
    stop: () => admin.close().finally(() => server.stop()),
  };
}

export const MONGO_CLIENTS: Record<string, OpenClient> = {
  mongodb: openDriver,
  Mongoose: mongooseClient(false),
  'Mongoose with AsyncLocalStorage': mongooseClient(true),
};
