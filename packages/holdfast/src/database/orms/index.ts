/** Recognizes ORMs and query builders by their members, so that none has to be imported. */
import { invalidArgument } from '../../model/errors.ts';
import type { Bridge } from './bridge.ts';
import type { Foreign } from './foreign.ts';
import { knexBridge } from './knex.ts';
import { compile, kyselyBridge } from './kysely.ts';
import { mikroOrmBridge } from './mikro-orm.ts';
import { sequelizeBridge } from './sequelize.ts';
import { typeormBridge } from './typeorm.ts';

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
export type OrmTransaction<C> = C extends { $transaction(work: (tx: infer Tx) => never): unknown }
  ? Tx
  : C extends { createQueryRunner: unknown; manager: infer Tx }
    ? Tx
    : C extends { connectionManager: unknown; transaction(): Promise<infer Tx> }
      ? Tx
      : C extends { em: infer Tx }
        ? Tx
        : C extends { transactional: unknown }
          ? C
          : C extends { transaction(): { execute(work: (tx: infer Tx) => never): unknown } }
            ? Tx
            : C extends { transaction(work: (tx: infer Tx) => never): unknown }
              ? Tx
              : never;

export async function findBridge(client: Foreign): Promise<Bridge | undefined> {
  if (client.isTransaction) return undefined;
  if (client.createQueryRunner) return typeormBridge(client);
  if (client.connectionManager && client.getDialect) return sequelizeBridge(client);
  if ((client.em ?? client).transactional) return await mikroOrmBridge(client.em ?? client);
  if (client.getExecutor) return kyselyBridge(client);
  return client.client?.driverName && knexBridge(client);
}

/** Drizzle makes its transaction from a copy of its session, which uses the guard's connection. */
export function wrapInDrizzle(
  session: Foreign,
  client: Foreign,
  transact: (tx: Foreign) => unknown,
): Promise<unknown> {
  return Object.create(session, { client: { value: client } }).transaction(transact);
}

/** Whether the work has called `commit` or `rollback` of Knex or Sequelize, which may hide that the guard has refused it. */
export function hasTriedToEnd(tx: Foreign): boolean {
  return Boolean(tx.isCompleted?.() || (tx.sequelize && tx.finished));
}

/** Returns a function that sends one statement in a transaction that the application has begun. Errors: `invalid-argument`. */
export function chooseSender(tx: Foreign): (text: string) => unknown {
  if (tx?.$queryRawUnsafe) return (text) => tx.$queryRawUnsafe(text);
  if (tx?.unsafe) return (text) => tx.unsafe(text);
  if (tx?.getExecutor) return (text) => tx.executeQuery(compile(text));
  if (tx?.sequelize)
    return async (text) => (await tx.sequelize.query(text, { transaction: tx }))[0];
  if (tx?.raw) return (text) => tx.raw(text);
  if (typeof tx?.query === 'function') return (text) => (tx.promise?.() ?? tx).query(text);
  if (tx?.execute) return (text) => tx.execute(text);
  if (typeof tx === 'function') return tx;
  throw invalidArgument(
    'tx: expected your open transaction, or a function that runs a statement in it and returns its rows',
  );
}
