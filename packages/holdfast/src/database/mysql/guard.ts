/** The guard for MySQL and MariaDB: an adapter for `guardDatabase`, with any of their clients. */

import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { BuiltInAdapter } from '../adapter/built-in.ts';
import { adapterSource } from '../adapter/dialect.ts';
import { type DatabaseGuard, openGuard } from '../guard.ts';
import { checkDatabaseOptions, type DatabaseGuardOptions } from '../options.ts';
import type { Foreign } from '../orms/foreign.ts';
import { chooseSender } from '../orms/index.ts';
import { chooseDriver, type MysqlClient, type MysqlTransaction } from './clients/index.ts';
import { type Driver, type Query, toText } from './driver.ts';
import { databaseError } from './errors.ts';
import { Marks, prepareTables, SnapshotMarks } from './marks.ts';
import { type Database, isInTransaction, Transaction } from './transaction.ts';

export interface MysqlGuardOptions extends DatabaseGuardOptions {
  /**
   * The number of connections of the client's pool. The guard leaves one of them free. Kysely and Prisma hide it.
   * Default: what the client reveals, or 10.
   */
  readonly poolSize?: number | undefined;
  /** Tables without transactions, such as those of MyISAM, that the database may have. The work must not write to them. */
  readonly unprotectedTables?: readonly string[] | undefined;
}

/** The default size of a pool of `mysql2`. */
const POOL_SIZE = 10;

/**
 * Guards the MySQL or MariaDB database of a client: TypeORM, Sequelize, MikroORM, Prisma, Drizzle, Kysely, Knex, or a pool
 * of `mysql2/promise`. Creates the table `holdfast_marks` if it is missing. Errors: `unsupported`, `permission-denied`, `unavailable`.
 */
export async function guardMysql<C extends MysqlClient>(
  client: C,
  options: MysqlGuardOptions = {},
): Promise<DatabaseGuard<MysqlTransaction<C>>> {
  checkDatabaseOptions(options, {
    poolSize: 'number',
    unprotectedTables: true,
  });
  const driver = await chooseDriver(client);
  const { poolSize = driver.poolSize || POOL_SIZE, unprotectedTables = [] } = options;
  if (!Array.isArray(unprotectedTables))
    throw invalidArgument('unprotectedTables: expected a list of names');
  const adapter = await openAdapter(driver, poolSize, (query) =>
    prepareTables(query, unprotectedTables),
  );
  return await openGuard(adapterSource(adapter), options);
}

/** Without `prepare`, it changes nothing in the database. */
export async function openAdapter(
  driver: Driver,
  poolSize: number,
  prepare?: (query: Query) => Promise<void>,
): Promise<BuiltInAdapter<Foreign>> {
  const preparing = driver.borrow(async ({ query }) => {
    await prepare?.(query);
    return toText((await query('select @@session.sql_mode as mode'))[0]?.mode);
  });
  const mode = await preparing.catch((error) => Promise.reject(databaseError(error)));
  const database = { driver, hasBackslashEscapes: !mode.includes('NO_BACKSLASH_ESCAPES') };
  return createAdapter(database, poolSize);
}

function createAdapter(database: Database, poolSize: number): BuiltInAdapter<Foreign> {
  const open = new WeakMap<object, { transaction: Transaction; marks: Marks }>();
  const marksOf = (tx: object): Marks => open.get(tx)?.marks ?? (tx as SnapshotMarks);
  return {
    name: 'mysql',
    pool: database.driver.pool,
    poolSize,
    tracksChanges: database.driver.tracksChanges ?? false,
    transaction: (body, scope) =>
      database.driver.borrow((connection) => {
        const transaction = new Transaction(database, connection, scope);
        return transaction.transact((tx, hooks) => {
          open.set(tx, { transaction, marks: new Marks(transaction.query) });
          return body(tx, hooks);
        });
      }),
    async aroundWork(tx, work) {
      await marksOf(tx).raiseVersions();
      try {
        return await work();
      } catch (error) {
        // ORMs wrap the error of a deadlock or a lost connection, after which a tick must be repeated.
        const loss = open.get(tx)?.transaction.loss;
        // The copy tells the guard that the work has not failed of its own accord.
        throw loss ? new HoldfastError(loss.code, loss.message, { cause: loss.cause }) : error;
      }
    },
    adopt,
    lockMark: (tx, key) => marksOf(tx).lock(key),
    saveMark: (tx, key, mark) => marksOf(tx).save(key, mark),
    readMark: (tx, key) => marksOf(tx).read(key),
    listMarks: (tx, after, limit) => marksOf(tx).list(after, limit),
    deleteMark: (tx, key) => marksOf(tx).delete(key),
    keepAlive: (tx) => marksOf(tx).query('do 0'),
  };
}

async function adopt(tx: unknown): Promise<SnapshotMarks> {
  const send = chooseSender(tx);
  const query: Query = async (text) => {
    const result: Foreign = await send(text);
    return result?.rows ?? (Array.isArray(result?.[0]) ? result[0] : result);
  };
  if (await isInTransaction(query)) return new SnapshotMarks(query);
  throw invalidArgument('tx: expected an open transaction; begin it before you call fence');
}
