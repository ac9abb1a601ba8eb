/** Tests what's specific to keeping locks in MongoDB. */
import { setTimeout as sleep } from 'node:timers/promises';
import { MongoClient } from 'mongodb';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { runCommand } from '#support/commands.ts';
import { installed } from '#support/servers/daemon.ts';
import { type Mongo, startMongo } from '#support/servers/mongodb.ts';
import { startMongoCluster } from '#support/servers/mongodb-cluster.ts';
import { command as doctor } from '../../cli/doctor/doctor.ts';
import { connect } from '../../client/client.ts';
import { createHoldfast } from '../../database/mongodb/index.ts';
import { HoldfastError } from '../../model/errors.ts';

const nothing = (): void => {};

function openClient(url: string, options = {}): MongoClient {
  const client = new MongoClient(url, options);
  onTestFinished(() => client.close());
  return client;
}

describe.skipIf(!installed('mongod'))('locks in MongoDB', () => {
  let server: Mongo;
  let databases = 0;
  beforeAll(async () => {
    server = await startMongo();
  });
  afterAll(() => server?.stop());
  const createUrl = () => server.url.replace('/test', `/shop${++databases}`);

  test('make doctor warn before 1,000 of them are held', async () => {
    const url = createUrl();
    await using locks = await connect(url, { ttl: '5m' });
    const hold = (first: number) =>
      Promise.all(Array.from({ length: 450 }, (_, at) => locks.acquire(`seats/${first + at}`)));
    await hold(0);
    expect((await runCommand(doctor, ['--url', url])).out).toMatch(/ok +storage/);
    await hold(450);
    expect((await runCommand(doctor, ['--url', url])).out).toMatch(
      /warning +storage .*KiB[\s\S]*keep them in Redis/,
    );
  });

  test('reject the primitives that store permanent records, even before the first lock', async () => {
    await using holdfast = await createHoldfast(openClient(createUrl()).db());
    expect(() => holdfast.locks.counter('visits')).toThrow('no room for permanent data');
  });

  test("keep working after a test's cleanup has emptied every collection", async () => {
    const db = openClient(createUrl()).db();
    await using holdfast = await createHoldfast(db, { log: nothing });
    await holdfast.withLock('seat', nothing);
    for (const collection of await db.collections()) await collection.deleteMany();
    expect(await holdfast.withLock('seat', () => 'ran')).toBe('ran');
  });

  test('can be set up by many clients at once', async () => {
    const url = createUrl();
    const clients = await Promise.all(Array.from({ length: 8 }, () => connect(url)));
    const statuses = await Promise.all(clients.map(({ backend }) => backend.status()));
    await Promise.all(clients.map((locks) => locks.close()));
    expect(new Set(statuses.map(({ epoch }) => epoch)).size).toBe(1);
  });

  test('need a database rather than a client', async () => {
    await expect(connect(openClient(server.url) as never)).rejects.toThrow('client.db(name)');
  });

  test("don't use up the application's pool while writes can't reach a majority", async () => {
    const admin = openClient(server.url).db('admin');
    const setFailPoint = (mode: string) =>
      admin.command({ configureFailPoint: 'disableSnapshotting', mode });
    const db = openClient(createUrl(), { maxPoolSize: 10 }).db();
    await using locks = await connect(db, { log: nothing });
    await locks.acquire('held');
    await setFailPoint('alwaysOn');
    onTestFinished(async () => void (await setFailPoint('off')));
    for (let at = 0; at < 20; at++) {
      const abandoned = locks.backend.queues({ exactly: ['held'] }, AbortSignal.timeout(100));
      await expect(abandoned).rejects.toMatchObject({ code: 'deadline-exceeded' });
    }
    await db.collection('sales').findOne({}, { timeoutMS: 2_000 });
    await setFailPoint('off');
  });

  test('reject a standalone server', async () => {
    await using standalone = await startMongo({ isStandalone: true });
    const error = { code: 'unsupported', message: expect.stringContaining('--replSet') };
    await expect(connect(standalone.url)).rejects.toMatchObject(error);
    await expect(createHoldfast(openClient(standalone.url).db())).rejects.toMatchObject(error);
  });

  test('lose no acknowledged write and never lower a token when the primary is killed', async () => {
    const cluster = await startMongoCluster({
      cleanup: (step) => onTestFinished(async () => void (await step())),
    });
    const db = openClient(cluster.url).db();
    const counters = await db.createCollection<{ _id: string; tokens: number[] }>('counters');
    const granted: Record<string, number[]> = { a: [], b: [] };
    const acknowledged: Record<string, number[]> = { a: [], b: [] };
    let isRunning = true;
    const writers = ['a', 'a', 'b', 'b'].map(async (_id) => {
      const own = openClient(cluster.url).db();
      await using holdfast = await createHoldfast(own, { log: nothing });
      // Reading and writing in separate steps means that only the lock and the guard prevent lost updates.
      const append = () =>
        holdfast.locks.withLock(_id, async (grant) => {
          granted[_id]!.push(grant.token);
          const notes = own.collection<{ _id: string; tokens: number[] }>('counters');
          const found = await holdfast.withFence(grant, (session) =>
            notes.findOne({ _id }, { session }),
          );
          const tokens = [...(found?.tokens ?? []), grant.token];
          await holdfast.withFence(grant, (session) =>
            notes.updateOne({ _id }, { $set: { tokens } }, { session, upsert: true }),
          );
          acknowledged[_id]!.push(grant.token);
        });
      while (isRunning)
        await append().catch((error) =>
          expect(HoldfastError.is(error) || error.name.startsWith('Mongo'), error).toBe(true),
        );
    });
    const waitForWrites = async () => {
      for (const tokens of Object.values(acknowledged))
        await expect
          .poll(() => tokens.length, { timeout: 90_000 })
          .toBeGreaterThan(tokens.length + 10);
    };
    try {
      await waitForWrites();
      await cluster.killPrimary();
      await waitForWrites();
    } finally {
      isRunning = false;
      await Promise.all(writers);
    }

    for (const { _id, tokens } of await counters.find().toArray()) {
      expect(tokens).toEqual(expect.arrayContaining(acknowledged[_id]!));
      for (const list of [tokens, granted[_id]!])
        expect(list).toEqual([...new Set(list)].sort((a, b) => a - b));
    }
    expect(await counters.countDocuments()).toBe(2);
  }, 300_000);

  test.skipIf(!process.env.HOLDFAST_TEST_LONG)(
    'survive the election after a crash with a 30-second TTL, but not with a 5-second one',
    async () => {
      const cluster = await startMongoCluster({
        cleanup: (step) => onTestFinished(async () => void (await step())),
      });
      await using locks = await connect(cluster.url, { log: nothing });
      const control = await locks.acquire('control', { ttl: '5s' });
      const grant = await locks.acquire('seat', { ttl: '30s' });
      // The worst time for a crash is just before a renewal.
      await sleep(9_000);
      await cluster.killPrimary();
      await sleep(35_000);
      grant.ensureHeld();
      expect(control.held).toBe(false);
    },
    300_000,
  );
});
