/** Starts MongoDB in a temporary directory, as a single-member replica set by default. */
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { MongoClient } from 'mongodb';
import { type Daemon, freePort, freshDirectory, startDaemon } from './daemon.ts';

export interface Mongo extends Daemon {
  /**
   * Points to the `test` database. With `hasLogin`, the user only has the `readWrite` role on that
   * database.
   */
  readonly url: string;
  /** The connection URL for a user with all privileges. */
  readonly rootUrl: string;
  /** Restarts the server after `kill()`, with the same files and port. */
  restart(): Promise<Mongo>;
}

interface MongoOptions {
  readonly isStandalone?: boolean;
  readonly hasLogin?: boolean;
  /** If true, the server doesn't start its own replica set, and waits to be added to one. */
  readonly isSecondary?: boolean;
}

export async function startMongo({
  isStandalone = false,
  hasLogin = false,
  isSecondary = false,
}: MongoOptions = {}): Promise<Mongo> {
  const directory = freshDirectory('mongodb');
  const port = await freePort();
  const host = `127.0.0.1:${port}`;
  const address = `${host}/test?directConnection=true`;
  const openUrl = `mongodb://${address}`;
  const url = hasLogin ? `mongodb://app:app@${address}` : openUrl;
  const rootUrl = hasLogin ? `mongodb://root:root@${address}&authSource=admin` : openUrl;
  const args = [
    ...[
      `--dbpath=${directory}`,
      `--port=${port}`,
      '--bind_ip=127.0.0.1',
      '--nounixsocket',
      '--quiet',
    ],
    '--wiredTigerCacheSizeGB=0.25',
    '--setParameter=enableTestCommands=1',
    ...(isStandalone ? [] : ['--replSet=test', '--oplogSize=64']),
    ...(hasLogin ? [`--keyFile=${writeKeyFile(directory)}`] : []),
  ];
  const ready = async (): Promise<boolean> => {
    await using client = new MongoClient(openUrl, { serverSelectionTimeoutMS: 500 });
    const admin = client.db('admin');
    const { isWritablePrimary, setName } = await admin.command({ hello: 1 });
    if (isSecondary) return true;
    if (!isStandalone && !setName)
      await admin.command({ replSetInitiate: { _id: 'test', members: [{ _id: 0, host }] } });
    return isWritablePrimary;
  };
  const restart = async (): Promise<Mongo> => ({
    ...(await startDaemon({
      command: 'mongod',
      args,
      port,
      directory,
      ready,
      stopSignal: 'SIGKILL',
    })),
    url,
    rootUrl,
    restart,
  });
  const server = await restart();
  try {
    if (hasLogin) await createUsers(openUrl, rootUrl);
  } catch (error) {
    await server.stop();
    throw error;
  }
  return server;
}

/** Writes the replica set's key file, which also turns on authentication. */
function writeKeyFile(directory: string): string {
  const path = join(directory, 'key');
  writeFileSync(path, randomBytes(24).toString('base64'), { mode: 0o600 });
  return path;
}

/** Creates the users. MongoDB lets a client on loopback create the first one without logging in. */
async function createUsers(openUrl: string, rootUrl: string): Promise<void> {
  await using first = new MongoClient(openUrl);
  await first.db('admin').command({ createUser: 'root', pwd: 'root', roles: ['root'] });
  await using root = new MongoClient(rootUrl);
  await root.db().command({ createUser: 'app', pwd: 'app', roles: ['readWrite'] });
}
