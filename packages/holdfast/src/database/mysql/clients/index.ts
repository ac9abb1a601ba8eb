/** Recognizes the user's database client by its members, so that no client has to be imported. */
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

/** An ORM or query builder; Drizzle for MySQL; a pool of `mysql2/promise`. */
export type MysqlClient =
  | OrmClient
  | { transaction: unknown; execute: unknown; selectDistinct: unknown; selectDistinctOn?: never }
  | { getConnection: unknown; pool: unknown };

/** The client's own type of transaction. */
export type MysqlTransaction<C> = C extends { getConnection(): Promise<infer Tx>; pool: unknown }
  ? Tx
  : OrmTransaction<C>;

/** Errors: `unsupported`. */
export async function chooseDriver(client: Foreign): Promise<Driver> {
  const driver = client ? await recognize(client) : undefined;
  if (driver) return driver;
  throw new HoldfastError(
    client ? 'unsupported' : 'invalid-argument',
    'expected a pool of mysql2/promise, Prisma, or TypeORM, Sequelize, MikroORM, Drizzle, Kysely or Knex on a pool of mysql2, which also serves MariaDB. ' +
      'The guard begins its own transactions, so it takes no open transaction, single connection or HTTP driver',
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
