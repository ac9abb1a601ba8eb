/**
 * Checks the driver under a transaction that the application started. A newer holder stops that
 * transaction by terminating its connection, so the driver must then fail its remaining statements.
 * `pg` and postgres.js 4 do. postgres.js 3 sends them on its next connection, where they commit.
 */

import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { toHex } from '../../../base/bytes.ts';
import { systemRandom } from '../../../base/node/system.ts';
import { HoldfastError } from '../../../model/errors.ts';
import { type Foreign, requireMembers } from '../../orms/foreign.ts';
import { compile } from '../../orms/kysely.ts';

/** A library that hides its driver's results, and that can run on a driver of the user's choice. */
interface Library {
  /** An object that all the transactions of one instance share. */
  readonly instance: object;
  /** Runs a statement with the parameter `$1`. */
  send(text: string, value: object): unknown;
}

/** postgres.js has published its queries on this diagnostics channel since version 4. */
const VERSION_4_QUERIES = 'tracing:postgres:query:start';
const safeInstances = new WeakSet<object>();

/**
 * Throws `unsupported` if `tx` belongs to a library that hides its driver, unless we can confirm that
 * the driver is safe. That takes one extra statement, the first time we see each instance.
 */
export async function ensureSafeDriver(tx: Foreign): Promise<void> {
  if (tx.$queryRawUnsafe) return ensureOfficialAdapter(tx);
  // MikroORM runs on a Knex or Kysely transaction.
  const library = findLibrary(tx.getTransactionContext?.() ?? tx);
  if (!library || safeInstances.has(library.instance)) return;
  if (!(await probeDriver(library)))
    throw new HoldfastError(
      'unsupported',
      "Can't fence your own transaction, because it doesn't run on pg or postgres.js 4. If another driver, such as postgres.js 3, loses its connection, the remaining statements may commit on the next one. Switch to pg or postgres.js 4.",
    );
  safeInstances.add(library.instance);
}

/** Throws `unsupported` if this is a result from postgres.js 3, which some clients pass on unchanged. */
export function ensureNotVersion3(result: unknown): void {
  if (!Array.isArray(result) || !Object.hasOwn(result, 'statement')) return;
  throw new HoldfastError(
    'unsupported',
    "Can't fence your own transaction with postgres.js 3, because if its connection is lost, the remaining statements would commit on the next connection. Call withFence(grant, callback), or use postgres.js 4.",
  );
}

/**
 * Throws `unsupported` if a Prisma client or transaction uses a third-party adapter, which could run on
 * any driver. Prisma's own adapters don't use postgres.js, and neither does Prisma 6 without an adapter.
 */
export function ensureOfficialAdapter(prisma: Foreign): void {
  requireMembers('Prisma', prisma, ['_engineConfig']);
  const { adapter } = prisma._engineConfig;
  if (!adapter || adapter.adapterName?.startsWith('@prisma/')) return;
  throw new HoldfastError(
    'unsupported',
    "Holdfast can't work with this Prisma adapter, because it can't tell whether the adapter stops a transaction that has lost its connection. Use @prisma/adapter-pg.",
  );
}

function findLibrary(tx: Foreign): Library | undefined {
  if (tx.getExecutor) {
    const send: Library['send'] = (text, value) =>
      tx.executeQuery({ ...compile(text), parameters: [value] });
    return { instance: tx.getExecutor().adapter, send };
  }
  if (tx.sequelize) {
    const send: Library['send'] = (text, value) =>
      tx.sequelize.query(text, { transaction: tx, bind: [value] });
    return { instance: tx.sequelize, send };
  }
  if (tx.raw && tx.client?.config) {
    const send: Library['send'] = (text, value) => tx.raw(text.replace('$1', '?'), [value]);
    return { instance: tx.client.config, send };
  }
  // TypeORM's entity managers and query runners both refer to their data source.
  const source = tx.dataSource ?? tx.connection;
  if (source?.createQueryRunner)
    return { instance: source, send: (text, value) => tx.query(text, [value]) };
  return undefined;
}

/** Returns true if `pg` or postgres.js 4 handles the statement. Only `pg` calls a parameter's `toPostgres` method. */
async function probeDriver({ send }: Library): Promise<boolean> {
  const id = toHex(systemRandom.bytes(16));
  let isSafe = false;
  const toPostgres = (): string => {
    isSafe = true;
    return '';
  };
  const onQuery = (message: Foreign): void => {
    isSafe ||= String(message?.query).includes(id);
  };
  subscribe(VERSION_4_QUERIES, onQuery);
  try {
    await send(`select $1::text as "${id}"`, { toPostgres, toString: () => '' });
    return isSafe;
  } finally {
    unsubscribe(VERSION_4_QUERIES, onQuery);
  }
}
