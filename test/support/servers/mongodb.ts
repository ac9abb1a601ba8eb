/** Starts MongoDB on temporary files, by default as a replica set of one member. */
import { MongoClient } from 'mongodb';
import { type Daemon, freePort, freshDirectory, startDaemon } from './daemon.ts';

export interface Mongo extends Daemon {
  /** Names the database `test`. */
  readonly url: string;
  /** Starts on the same files and port after `kill()`. */
  restart(): Promise<Mongo>;
}

interface MongoOptions {
  readonly isStandalone?: boolean;
  /** The server aborts older transactions. The default is MongoDB's own. */
  readonly lifetimeSeconds?: number | undefined;
}

export async function startMongo({
  isStandalone = false,
  lifetimeSeconds = 60,
}: MongoOptions = {}): Promise<Mongo> {
  const directory = freshDirectory('mongodb');
  const port = await freePort();
  const host = `127.0.0.1:${port}`;
  const url = `mongodb://${host}/test?directConnection=true`;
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
    `--setParameter=transactionLifetimeLimitSeconds=${lifetimeSeconds}`,
    ...(isStandalone ? [] : ['--replSet=test', '--oplogSize=64']),
  ];
  const ready = async (): Promise<boolean> => {
    await using client = new MongoClient(url, { serverSelectionTimeoutMS: 500 });
    const admin = client.db('admin');
    const { isWritablePrimary, setName } = await admin.command({ hello: 1 });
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
    restart,
  });
  return await restart();
}
