/** Detects ORMs and query builders by duck typing, so that we don't have to import any of them. */
import { runInScope } from '../context/scope.ts';
import type { Bridge, SqlClient, Wrap } from './bridge.ts';
import { explainTypeError, type Foreign } from './foreign.ts';

export { wrapInDrizzle } from './drizzle.ts';
export { chooseSender } from './senders.ts';

/**
 * A Prisma client, a TypeORM `DataSource`, a MikroORM instance or entity manager, or a Sequelize,
 * Kysely, or Knex instance.
 */
export type OrmClient =
  | { $transaction: unknown; $connect: unknown }
  | { createQueryRunner: unknown; manager: unknown }
  | { connectionManager: unknown; transaction: unknown }
  | { em: { transactional: unknown } }
  | { transactional: unknown; fork: unknown }
  | { selectFrom: unknown; transaction: unknown }
  | { queryBuilder: unknown; transaction: unknown };

/**
 * Infers an ORM's transaction type. When a method is overloaded, TypeScript matches the last
 * overloads. The callbacks return `never` so that they fit whatever result type the client expects.
 */
export type OrmTransaction<C> = C extends {
  $transaction(callback: (tx: infer Tx) => never): unknown;
}
  ? Tx
  : C extends { createQueryRunner: unknown; manager: infer Tx }
    ? Tx
    : C extends { connectionManager: unknown; transaction(): Promise<infer Tx> }
      ? Tx
      : C extends { em: infer Tx }
        ? Tx
        : C extends { transactional: unknown }
          ? C
          : C extends { transaction(): { execute(callback: (tx: infer Tx) => never): unknown } }
            ? Tx
            : C extends { transaction(callback: (tx: infer Tx) => never): unknown }
              ? Tx
              : never;

export async function describeClient(client: Foreign): Promise<SqlClient> {
  return { client, bridge: await findBridge(client) };
}

/**
 * Returns the client's bridge, if there is one. Throws `unsupported` if the client's internals
 * aren't what the bridge expects.
 */
export async function findBridge(client: Foreign): Promise<Bridge | undefined> {
  const bridge = await recognize(client).catch(explainTypeError);
  if (!bridge?.driver) return undefined;
  bridge.checkInternals();
  return exemptGuard(bridge);
}

/** Loads bridges on demand, since an application normally uses only one ORM. */
async function recognize(client: Foreign): Promise<Bridge | undefined> {
  if (client.isTransaction) return undefined;
  if (client.createQueryRunner) return (await import('./typeorm.ts')).typeormBridge(client);
  if (client.connectionManager && client.getDialect)
    return (await import('./sequelize.ts')).sequelizeBridge(client);
  if ((client.em ?? client).transactional)
    return await (await import('./mikro-orm.ts')).mikroOrmBridge(client.em ?? client);
  if (client.getExecutor) return (await import('./kysely.ts')).kyselyBridge(client);
  if (client.contract?.target === 'postgres' && client.runtime && client.connect)
    return await (await import('./prisma-8.ts')).prisma8Bridge(client);
  if (client.client?.driverName) return (await import('./knex.ts')).knexBridge(client);
  return undefined;
}

/**
 * Exempts the guard from `ensureNoExit`. It has to borrow connections from inside callbacks, for
 * nested calls and to cancel statements.
 */
function exemptGuard(bridge: Bridge): Bridge {
  const exempt = <T>(step: () => T) => runInScope(bridge.pool, undefined, step);
  const wrap: Wrap = (connection, transact) => exempt(() => bridge.wrap(connection, transact));
  return 'acquire' in bridge
    ? { ...bridge, wrap, acquire: () => exempt(bridge.acquire) }
    : { ...bridge, wrap, provide: (use) => exempt(() => bridge.provide(use)) };
}
