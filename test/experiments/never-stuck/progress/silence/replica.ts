/** Replicas that run in this process, each with its own pool and its own `holdfast` object. */
import { MongoClient } from 'mongodb';
import { ORMS } from '#support/orms/clients.ts';
import { MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import { startPgBouncer } from '#support/servers/postgres.ts';
import type { Foreign } from '../../../../../packages/holdfast/src/database/orms/foreign.ts';
import type { Holdfast } from '../../../../../packages/holdfast/src/index.ts';
import type { RunningDatabase } from '../databases.ts';

/** The default size of a pool in `pg`, `mysql2`, and Prisma. */
export const POOL_SIZE = 10;
const CURRENT = new URL('../../../../../packages/holdfast', import.meta.url).pathname;

/** What the replicas of one application have in common. */
export interface Deployment extends Pick<RunningDatabase, 'store' | 'url'> {
  /** The lock backend's URL, or undefined to keep the locks in the database. */
  readonly locks: string | undefined;
  /** A key of `ORMS` or `MYSQL_ORMS`. By default, replicas use the plain driver. */
  readonly orm?: string | undefined;
  /** The folder of the `holdfast` package. It defaults to the one in this repository. */
  readonly library?: string | undefined;
}

interface Client {
  /** Adds a row to the `notes` table. */
  insert(tx: Foreign, name: string): PromiseLike<unknown>;
  /** Runs SQL in a transaction, or on the pool if you pass `client` as `tx`. */
  raw?(tx: Foreign, text: string): PromiseLike<unknown>;
  readonly client: Foreign;
  close(): Promise<unknown>;
}

export interface Replica extends Client, AsyncDisposable {
  readonly holdfast: Holdfast<unknown>;
}

export async function openReplica(deployment: Deployment): Promise<Replica> {
  const { store, locks, library = CURRENT } = deployment;
  const { createHoldfast } = await import(`${library}/src/database/${store}/index.ts`);
  const opened = await openClient(deployment);
  const holdfast = await createHoldfast(opened.client, { locks, log: () => {} });
  const close = async (): Promise<void> => {
    await holdfast.close();
    // mysql2 rejects if one of its idle connections turns out to be dead, which doesn't matter here.
    await opened.close().catch(() => {});
  };
  return { ...opened, holdfast, [Symbol.asyncDispose]: close };
}

async function openClient({ store, url, orm }: Deployment): Promise<Client> {
  if (store === 'mongodb') {
    const mongo = new MongoClient(url);
    const notes = mongo.db().collection<{ _id: string }>('notes');
    return {
      client: mongo.db(),
      insert: (session, _id) => notes.insertOne({ _id }, { session }),
      close: () => mongo.close(),
    };
  }
  const open = store === 'mysql' ? MYSQL_ORMS[orm ?? 'mysql2'] : ORMS[orm ?? 'pg'];
  const opened = await open!(url, POOL_SIZE);
  return {
    ...opened,
    insert: (tx, name) => opened.raw(tx, `insert into notes values ('${name}', '')`),
  };
}

/** Starts a PgBouncer in front of the database at `url`, and returns the URL that goes through it. */
export async function addPgBouncer(
  stack: AsyncDisposableStack,
  url: string,
  poolSize: number,
): Promise<string> {
  const { port, username: role } = new URL(url);
  const bouncer = await startPgBouncer({ port: Number(port) }, { role, poolSize });
  stack.defer(() => bouncer.stop());
  return withPort(url, bouncer.port);
}

export function withPort(url: string, port: number): string {
  return Object.assign(new URL(url), { port }).href;
}
