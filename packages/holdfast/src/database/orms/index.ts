/** Recognizes ORMs and query builders by their members, so that none has to be imported. */
import { runInScope } from '../context/scope.ts';
import type { Bridge, SqlClient, Wrap } from './bridge.ts';
import { explainTypeError, type Foreign } from './foreign.ts';

export { wrapInDrizzle } from './drizzle.ts';
export { chooseSender } from './senders.ts';

/** Prisma; a `DataSource` of TypeORM; Sequelize; MikroORM or its entity manager; Kysely; Knex. */
export type OrmClient =
  | { $transaction: unknown; $connect: unknown }
  | { createQueryRunner: unknown; manager: unknown }
  | { connectionManager: unknown; transaction: unknown }
  | { em: { transactional: unknown } }
  | { transactional: unknown; fork: unknown }
  | { selectFrom: unknown; transaction: unknown }
  | { queryBuilder: unknown; transaction: unknown };

/**
 * An ORM's own type of transaction. Of several overloads, TypeScript matches the last ones. The callbacks return `never`,
 * so that they fit any result that a client expects.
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

/** Errors: `unsupported`. */
export async function findBridge(client: Foreign): Promise<Bridge | undefined> {
  const bridge = await recognize(client).catch(explainTypeError);
  if (!bridge?.driver) return undefined;
  bridge.checkInternals();
  return exemptGuard(bridge);
}

/** A program uses one ORM at most, so only that one's bridge is loaded. */
async function recognize(client: Foreign): Promise<Bridge | undefined> {
  if (client.isTransaction) return undefined;
  if (client.createQueryRunner) return (await import('./typeorm.ts')).typeormBridge(client);
  if (client.connectionManager && client.getDialect)
    return (await import('./sequelize.ts')).sequelizeBridge(client);
  if ((client.em ?? client).transactional)
    return await (await import('./mikro-orm.ts')).mikroOrmBridge(client.em ?? client);
  if (client.getExecutor) return (await import('./kysely.ts')).kyselyBridge(client);
  if (client.client?.driverName) return (await import('./knex.ts')).knexBridge(client);
  return undefined;
}

/** The guard borrows connections within work, too: for a nested call, or to cancel a statement. */
function exemptGuard(bridge: Bridge): Bridge {
  const exempt = <T>(step: () => T) => runInScope(bridge.pool, undefined, step);
  const wrap: Wrap = (connection, transact) => exempt(() => bridge.wrap(connection, transact));
  return 'acquire' in bridge
    ? { ...bridge, wrap, acquire: () => exempt(bridge.acquire) }
    : { ...bridge, wrap, provide: (use) => exempt(() => bridge.provide(use)) };
}
