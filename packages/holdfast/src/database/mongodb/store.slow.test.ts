/** Tests jobs and effects on a slow replica set. The other job tests are in test/suites/jobs. */
import { setTimeout as sleep } from 'node:timers/promises';
import { Collection, MongoClient, MongoServerError } from 'mongodb';
import { expect, onTestFinished, test, vi } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startMongo } from '#support/servers/mongodb.ts';
import { eventually } from '#support/waiting.ts';
import { CODES } from '../../backend/mongodb/errors.ts';
import { createHoldfast } from './index.ts';

test.skipIf(!installed('mongod'))(
  'an effect finishes even if each write takes more than a second to reach a majority',
  { timeout: 180_000 },
  async () => {
    await using primary = await startMongo();
    await using secondary = await startMongo({ isSecondary: true });
    await using client = new MongoClient(primary.url);
    await using holdfast = await createHoldfast(client.db(), { log() {} });
    const admin = client.db('admin');
    const { config } = await admin.command({ replSetGetConfig: 1 });
    const late = { _id: 1, host: new URL(secondary.url).host, priority: 0, secondaryDelaySecs: 2 };
    await admin.command({
      replSetReconfig: {
        ...config,
        version: config.version + 1,
        members: [...config.members, late],
      },
    });
    const hasJoined = async () =>
      (await admin.command({ replSetGetStatus: 1 })).writeMajorityCount === 2;
    await eventually(hasJoined, 'the vote of the secondary', 60_000);
    // Keep the server busy. On an idle server, the majority would catch up before a write is
    // retried.
    const traffic = client.db().collection('traffic', { writeConcern: { w: 1 } });
    const timer = setInterval(() => traffic.insertOne({}).catch(() => {}), 50);
    onTestFinished(() => clearInterval(timer));

    expect(await holdfast.effect('a', () => 'paid')).toBe('paid');
  },
);

test.skipIf(!installed('mongod'))(
  "a claim that takes more than a second to reach a majority doesn't fail an `atMostOnce` job",
  { timeout: 180_000 },
  async () => {
    await using server = await startMongo();
    await using client = new MongoClient(server.url);
    await using holdfast = await createHoldfast(client.db(), { log() {} });
    await holdfast.defineJob('import').enqueue(undefined, { id: 'a' });
    const setFailPoint = (mode: string) =>
      client.db('admin').command({ configureFailPoint: 'disableSnapshotting', mode });
    // Stop the majority from advancing during the first claim, and for another second afterward,
    // while the worker checks whether that claim took any jobs.
    const { updateMany } = Collection.prototype;
    const spy = vi.spyOn(Collection.prototype, 'updateMany');
    onTestFinished(() => spy.mockRestore());
    let resumed: Promise<unknown> | undefined;
    spy.mockImplementation(async function (this: Collection, filter, ...others) {
      const send = () => updateMany.call(this, filter, ...others);
      if (resumed || filter.state !== 'waiting') return await send();
      await setFailPoint('alwaysOn');
      return await send().finally(() => {
        resumed = sleep(1_000).then(() => setFailPoint('off'));
      });
    });

    const jobs = holdfast.defineJob('import', (_, job) => job.attempt, { atMostOnce: true });
    await eventually(() => resumed !== undefined, 'the first claim', 60_000);
    await resumed;
    expect(await jobs.enqueueAndWait(undefined, { id: 'a' })).toBe(1);
  },
);

test.skipIf(!installed('mongod'))(
  'a long list of jobs is enqueued even if the server aborts each write after 120 documents',
  { timeout: 280_000 },
  async () => {
    await using server = await startMongo();
    await using client = new MongoClient(server.url);
    await using holdfast = await createHoldfast(client.db(), { log() {} });
    // On a busy server, a write can time out halfway through. We simulate that on any machine by
    // failing after a fixed number of documents.
    const { bulkWrite } = Collection.prototype;
    const spy = vi.spyOn(Collection.prototype, 'bulkWrite');
    onTestFinished(() => spy.mockRestore());
    spy.mockImplementation(async function (this: Collection, operations, options) {
      const result = await bulkWrite.call(this, operations.slice(0, 120), options);
      if (operations.length <= 120) return result;
      throw new MongoServerError({ code: CODES.maxTimeExpired, message: 'exceeded time limit' });
    });

    const jobs = Array.from({ length: 250 }, (_, at) => ({ id: `${at}`, payload: at }));
    expect((await holdfast.defineJob<number>('import').enqueueMany(jobs)).created).toBe(250);
    expect(spy).toHaveBeenCalled();
  },
);
