/** Jobs and effects on a replica set whose majority is slow. test/suites/jobs has the rest. */
import { MongoClient } from 'mongodb';
import { expect, onTestFinished, test } from 'vitest';
import { installed } from '../../../../../test/support/servers/daemon.ts';
import { startMongo } from '../../../../../test/support/servers/mongodb.ts';
import { eventually } from '../../../../../test/support/waiting.ts';
import { guardMongo } from './index.ts';

test.skipIf(!installed('mongod'))(
  'an effect finishes although a majority needs more than a second for each write',
  { timeout: 180_000 },
  async () => {
    await using primary = await startMongo();
    await using secondary = await startMongo({ isSecondary: true });
    await using client = new MongoClient(primary.url);
    await using db = await guardMongo(client.db(), { log() {} });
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
    // On an idle server, the majority would catch up before a write is repeated.
    const traffic = client.db().collection('traffic', { writeConcern: { w: 1 } });
    const timer = setInterval(() => traffic.insertOne({}).catch(() => {}), 50);
    onTestFinished(() => clearInterval(timer));

    expect(await db.effect('a', { call: () => 'paid' })).toBe('paid');
  },
);
