/** Cases shared by both MongoDB clients. */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import { type ClientSession, MongoClient } from 'mongodb';
import { type Model, Mongoose, type mongo } from 'mongoose';
import { createHoldfast } from '../../../packages/holdfast/src/database/mongodb/index.ts';
import { startMongo } from '../servers/mongodb.ts';
import { type Cases, type Fixture, held } from './cases.ts';
import { mongoNotes } from './mongodb.ts';

interface MongoFixture extends Fixture<ClientSession> {
  readonly client: MongoClient;
}

interface MongooseFixture extends Fixture<mongo.ClientSession> {
  readonly mongoose: Mongoose;
  readonly Note: Model<{ _id: string; value: string }>;
}

export async function createMongoFixture(url: string): Promise<MongoFixture> {
  const client = new MongoClient(url);
  const collection = (name: string) => client.db().collection<{ _id: string }>(name);
  for (const used of await client.db().collections()) await used.deleteMany();
  return {
    ...(await mongoNotes(client)),
    client,
    commit: (session) => session.commitTransaction(),
    listKeys: () => collection('holdfast_marks').distinct('_id'),
  };
}

export async function createMongooseFixture(url: string): Promise<MongooseFixture> {
  const { readAll, listKeys, close } = await createMongoFixture(url);
  const mongoose = await new Mongoose().connect(url);
  const Note = mongoose.model<{ _id: string; value: string }>(
    'Note',
    new mongoose.Schema({ _id: String, value: String }),
  );
  await Note.init();
  return {
    mongoose,
    Note,
    readAll,
    listKeys,
    guard: (options) => createHoldfast(mongoose, options),
    transaction: (callback) => mongoose.connection.transaction(callback),
    read: async (session, name) => (await Note.findById(name).session(session))?.value,
    write: async (session, _id, value) =>
      await Note.updateOne({ _id }, { value }, { session, upsert: true }),
    commit: (session) => session.commitTransaction(),
    close: () => Promise.all([close(), mongoose.disconnect()]),
  };
}

function failNext(client: MongoClient, command: string, data: object): Promise<unknown> {
  return client.db('admin').command({
    configureFailPoint: 'failCommand',
    mode: { times: 1 },
    data: {
      failCommands: [command],
      ...(command === 'update' && { namespace: 'test.notes' }),
      ...data,
    },
  });
}

export const MONGO_CASES: Cases<MongoFixture> = {
  async 'operations that race with a rollback write nothing'({ holdfast, write, readAll }) {
    const writes: Promise<unknown>[] = [];
    const callback = (session: ClientSession) => {
      for (let ms = 0; ms < 30; ms++)
        writes.push(
          pause(ms)
            .then(() => write(session, `${ms}`, 'x'))
            .catch(() => {}),
        );
      return pause(5).then(() => assert.fail('the callback failed'));
    };
    await assert.rejects(holdfast.withLock('a', callback), /the callback failed/);
    await Promise.all(writes);
    assert.deepEqual(await readAll(), {});
  },
  async 'nothing commits if the callback catches the error from a failed operation'({
    holdfast,
    client,
    write,
    readAll,
  }) {
    const callback = async (session: ClientSession) => {
      await write(session, 'a', 'x');
      await assert.rejects(
        client.db().collection<{ _id: string }>('notes').insertOne({ _id: 'a' }, { session }),
      );
      await assert.rejects(async () => write(session, 'b', 'x'));
    };
    await assert.rejects(holdfast.withFence(held(1), callback), {
      code: 'unavailable',
      outcome: 'rejected',
    });
    assert.deepEqual(await readAll(), {});
  },
  async "a lock can't join a transaction whose snapshot predates the lock's last holder"({
    holdfast,
    write,
  }) {
    const callback = async (outer: ClientSession) => {
      await holdfast.withLock('b', (session) => write(session, 'b', 'new'));
      await holdfast.withLock('b', () => assert.fail('the callback ran'), { tx: outer });
    };
    await assert.rejects(holdfast.withLock('a', callback), { code: 'conflict' });
  },
  async 'aborting a call during a slow operation unlocks the high-water mark'({
    holdfast,
    client,
    write,
  }) {
    for (const command of ['findAndModify', 'update']) {
      await failNext(client, command, { blockConnection: true, blockTimeMS: 20_000 });
      const signal = AbortSignal.timeout(300);
      const sinceMs = performance.now();
      await assert.rejects(
        holdfast.withFence(held(1), (session) => write(session, 'a', 'x'), { signal }),
      );
      await holdfast.withFence(held(1), () => {}, { waitTimeout: '5s' });
      assert.ok(performance.now() - sinceMs < 10_000);
    }
  },
  async 'a scheduled run commits once despite a lost connection and an unconfirmed commit'({
    holdfast,
    client,
    read,
    write,
    readAll,
  }) {
    let runs = 0;
    const job = async (session: ClientSession) => {
      if (++runs === 1) await failNext(client, 'update', { closeConnection: true });
      else
        await failNext(client, 'commitTransaction', {
          writeConcernError: { code: 64, errmsg: 'timed out' },
        });
      await write(session, 'a', `${(await read(session, 'a')) ?? ''}x`);
    };
    await holdfast.schedule('a', '0 0 1 1 *', job).triggerAndWait({ extra: true });
    assert.deepEqual([runs, await readAll()], [2, { a: 'x' }]);
    await assert.rejects(holdfast.withFence(held(1, 'b'), job), {
      code: 'unavailable',
      outcome: 'unknown',
    });
  },
  async 'rejects a server without a replica set, and unsupported client objects'() {
    await using server = await startMongo({ isStandalone: true });
    await using client = new MongoClient(server.url);
    await assert.rejects(createHoldfast(client.db()), {
      code: 'unsupported',
      message: /--replSet/,
    });
    // @ts-expect-error: a MongoClient doesn't say which database to use
    await assert.rejects(createHoldfast(client), { code: 'unsupported', message: /client\.db/ });
    await assert.rejects(createHoldfast(new Mongoose()), { code: 'unsupported' });
  },
};

export const MONGOOSE_CASES: Cases<MongooseFixture> = {
  async 'a document can be saved again after a rollback'({ holdfast, Note, readAll }) {
    const note = (await Note.create({ _id: 'a', value: 'old' })).set({ value: 'new' });
    const save = (session: mongo.ClientSession) => note.save({ session });
    await assert.rejects(
      holdfast.withLock('a', (session) =>
        save(session).then(() => assert.fail('the callback failed')),
      ),
      /the callback failed/,
    );
    await holdfast.withLock('a', save);
    assert.deepEqual(await readAll(), { a: 'new' });
  },
  async "models can't escape the callback's session by starting their own transaction"({
    holdfast,
    mongoose,
    Note,
    readAll,
  }) {
    mongoose.set('transactionAsyncLocalStorage', true);
    const create = (_id: string) =>
      mongoose.connection.transaction(() => Note.create({ _id, value: 'x' }));
    await assert.rejects(
      holdfast.withLock('a', () => create('a')),
      { code: 'invalid-argument' },
    );
    await holdfast.withLock('a', () =>
      holdfast.withLock('b', () => Note.create({ _id: 'b', value: 'x' })),
    );
    await create('c');
    assert.deepEqual(await readAll(), { b: 'x', c: 'x' });
  },
  async 'models only pick up the session automatically with transactionAsyncLocalStorage'({
    mongoose,
    locks,
    Note,
    readAll,
  }) {
    await using holdfast = await createHoldfast(mongoose.connection, { locks });
    for (const isOn of [true, false]) {
      mongoose.set('transactionAsyncLocalStorage', isOn);
      const callback = () =>
        Note.create({ _id: 'a', value: 'x' }).then(() => assert.fail('the callback failed'));
      await assert.rejects(
        holdfast.withLock('a', callback),
        isOn ? /the callback failed/ : /doesn't use the callback's session/,
      );
      assert.deepEqual(await readAll(), {});
    }
  },
};
