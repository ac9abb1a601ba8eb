/**
 * Detects the user's database client by duck typing, so that we don't have to import any clients.
 */
import { HoldfastError } from '../../../model/errors.ts';
import type { Foreign } from '../../orms/foreign.ts';
import {
  findBridge,
  type OrmClient,
  type OrmTransaction,
  wrapInDrizzle,
} from '../../orms/index.ts';
import type { Driver } from '../driver.ts';
import { kyselyDriver } from './kysely.ts';
import { mysql2Driver, poolDriver } from './mysql2.ts';
import { prismaDriver } from './prisma.ts';

/** A `mysql2/promise` pool, Drizzle for MySQL, or another supported ORM or query builder. */
export type MysqlClient =
  | OrmClient
  | { transaction: unknown; execute: unknown; selectDistinct: unknown; selectDistinctOn?: never }
  | { getConnection: unknown; pool: unknown };

/** The type of `tx` for this client. */
export type MysqlTransaction<C> = C extends { getConnection(): Promise<infer Tx>; pool: unknown }
  ? Tx
  : OrmTransaction<C>;

/** Returns the driver for a client. Throws `unsupported` if the client isn't recognized. */
export async function chooseDriver(client: Foreign): Promise<Driver> {
  const driver = client ? await recognize(client) : undefined;
  if (driver) return driver;
  throw new HoldfastError(
    client ? 'unsupported' : 'invalid-argument',
    'Unsupported database client. For MySQL or MariaDB, pass a mysql2/promise pool or Prisma, or pass TypeORM, Sequelize, MikroORM, Drizzle, Kysely, or Knex running on a mysql2 pool. ' +
      "Holdfast starts its own transactions, so it can't use an open transaction, a single connection, or an HTTP driver.",
  );
}

async function recognize(client: Foreign): Promise<Driver | undefined> {
  if (client.$transaction)
    return client.$connect && client._activeProvider === 'mysql' && prismaDriver(client);
  if (client.pool?.promise)
    return poolDriver(client.pool, (connection, transact) => transact(connection.promise()));
  const { session } = client;
  if (session?.client?.pool?.promise)
    return poolDriver(session.client.pool, (connection, transact) =>
      wrapInDrizzle(session, connection.promise(), transact),
    );
  const bridge = await findBridge(client);
  if (bridge?.driver !== 'mysql2') return undefined;
  return 'acquire' in bridge ? mysql2Driver(bridge) : kyselyDriver(bridge);
}
