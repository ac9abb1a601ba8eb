/** Opens the lock backend for MongoDB, from a URL or from one of the application's clients. */
import { systemClock } from '../../base/node/system.ts';
import { errorMessage, invalidArgument } from '../../model/errors.ts';
import { importPeer } from '../../peer.ts';
import type { Backend, OnRetry } from '../contract.ts';
import { openRows, type RowOptions } from '../rows/open.ts';
import type { Db } from './driver.ts';
import { type MongoLink, MongoRows } from './rows.ts';

export { URL_OPTIONS } from '../rows/open.ts';

/** The result of `client.db(name)` from the `mongodb` driver. @beta */
export interface MongoTarget {
  readonly databaseName: string;
  readonly client: { startSession(): unknown };
}

interface OwnClient {
  db(): Db;
  close(): Promise<unknown>;
}

/** The driver's default is 30 seconds, by which time our own timeout would have hidden its error. */
const SELECTION_MS_MAX = 5_000;
const WITH_DATABASE = /^[^/]+\/\/[^/]+\/[^?]/;

export async function open(
  target: string | MongoTarget,
  options: RowOptions = {},
  onRetry?: OnRetry,
): Promise<Backend> {
  const link =
    typeof target === 'string'
      ? await linkByUrl(target)
      : { getDb: () => target as Db, disconnect() {} };
  return await openRows(new MongoRows(link, options.clock ?? systemClock), options, onRetry);
}

/** An open `MongoClient` sends heartbeats and keeps the process alive, so we only have one while it's in use. */
async function linkByUrl(url: string): Promise<MongoLink> {
  // Without a name, the driver would silently use the database `test`.
  if (!WITH_DATABASE.test(url))
    throw invalidArgument('The MongoDB URL must name a database, as in mongodb://host/shop.');
  const { MongoClient } = await importPeer<{
    MongoClient: new (url: string, options: object) => OwnClient;
  }>('mongodb', 'mongodb:// URLs');
  const createClient = (): OwnClient => {
    try {
      return new MongoClient(url, { serverSelectionTimeoutMS: SELECTION_MS_MAX });
    } catch (error) {
      // Don't attach the original error as `cause`, because it may contain the password.
      const problem = errorMessage(error).replaceAll(url, 'the URL');
      throw invalidArgument(`Can't use the MongoDB URL: ${problem}`);
    }
  };
  let client: OwnClient | undefined;
  return {
    getDb() {
      client ??= createClient();
      return client.db();
    },
    disconnect() {
      // If closing fails, the client is no longer connected anyway.
      client?.close().catch(() => {});
      client = undefined;
    },
  };
}
