/** Starts a three-member MongoDB replica set. */
import { MongoClient } from 'mongodb';
import type { Context } from '../../../scripts/experiment.ts';
import { eventually } from '../waiting.ts';
import { type Mongo, startMongo } from './mongodb.ts';

export interface MongoCluster {
  /** The connection URL for the `test` database. */
  readonly url: string;
  /** Makes the primary step down, and resolves once another member has replaced it. */
  stepDown(): Promise<void>;
  /** Kills the primary with SIGKILL. The other members elect a new one after about ten seconds. */
  killPrimary(): Promise<void>;
}

const MEMBERS = 3;
const ELECTION_MS_MAX = 60_000;

export async function startMongoCluster({
  cleanup,
}: Pick<Context, 'cleanup'>): Promise<MongoCluster> {
  const servers = new Map<string, Mongo>();
  while (servers.size < MEMBERS) {
    const member = await startMongo({ isSecondary: true });
    cleanup(() => member.stop());
    servers.set(`127.0.0.1:${member.port}`, member);
  }
  const hosts = [...servers.keys()];
  await using first = new MongoClient(`mongodb://${hosts[0]}/?directConnection=true`);
  const members = hosts.map((host, _id) => ({ _id, host }));
  await first.db('admin').command({ replSetInitiate: { _id: 'test', members } });
  const url = `mongodb://${hosts.join(',')}/test?replicaSet=test`;
  const client = new MongoClient(url, { serverSelectionTimeoutMS: ELECTION_MS_MAX });
  cleanup(() => client.close());
  const admin = client.db('admin');
  const findPrimary = async (): Promise<string | undefined> => {
    const { isWritablePrimary, me } = await admin.command({ hello: 1 });
    return isWritablePrimary ? me : undefined;
  };
  await findPrimary();
  return {
    url,
    killPrimary: async () => await servers.get((await findPrimary())!)!.kill(),
    async stepDown() {
      const before = await findPrimary();
      await admin.command({ replSetStepDown: 10 });
      const hasChanged = async () => ((await findPrimary()) ?? before) !== before;
      await eventually(hasChanged, 'a new primary', ELECTION_MS_MAX);
      // Unfreeze the former primary, so that it can be elected again after the next step-down.
      await using former = new MongoClient(`mongodb://${before}/?directConnection=true`);
      await former.db('admin').command({ replSetFreeze: 0 });
    },
  };
}
