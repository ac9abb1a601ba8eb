/** Recognizes the user's database client by its members, so that no client has to be imported. */
import { HoldfastError, invalidArgument } from '../../../model/errors.ts';
import type { Driver } from '../transaction.ts';
import type { Foreign } from './foreign.ts';
import { compile, kyselyDriver } from './kysely.ts';
import { knexDriver, poolDriver } from './pg.ts';
import { postgresJsDriver } from './postgres-js.ts';
import { prismaDriver } from './prisma.ts';

/** Prisma; Drizzle, Kysely or Knex; the `sql` of postgres.js; a pool of `pg`. */
export type PostgresClient =
  | { $transaction: unknown; $connect: unknown }
  | { transaction: unknown }
  | { begin: unknown }
  | { connect: unknown; totalCount: number };

/**
 * The client's own type of transaction. Of several overloads, TypeScript matches the last ones. The callbacks return
 * `never`, so that they fit any result that a client expects.
 */
export type TransactionOf<C> = C extends { $transaction(work: (tx: infer Tx) => never): unknown }
  ? Tx
  : C extends { connect: { (): Promise<infer Tx>; (callback: never): void } }
    ? Tx
    : C extends { begin(options: string, work: (tx: infer Tx) => never): unknown }
      ? Tx
      : C extends { transaction(): { execute(work: (tx: infer Tx) => never): unknown } }
        ? Tx
        : C extends { transaction(work: (tx: infer Tx) => never): unknown }
          ? Tx
          : never;

/** Errors: `unsupported`. */
export function chooseDriver(client: Foreign): Driver {
  const driver = client && !client.isTransaction ? recognize(client) : undefined;
  if (driver) return driver;
  throw new HoldfastError(
    client ? 'unsupported' : 'invalid-argument',
    'expected a pool of pg, the sql of postgres.js, Drizzle on one of these, Prisma, Kysely or Knex. ' +
      'The guard begins its own transactions, so it takes no open transaction, single connection or HTTP driver. ' +
      'With another library, pass a pool of pg, and fence your own transactions with fence(grant, { within })',
  );
}

/** Returns a function that sends one statement in a transaction that the application has begun. Errors: `invalid-argument`. */
export function chooseSender(tx: Foreign): (text: string) => unknown {
  if (tx?.$queryRawUnsafe) return (text) => tx.$queryRawUnsafe(text);
  if (tx?.unsafe) return (text) => tx.unsafe(text);
  if (tx?.getExecutor) return (text) => tx.executeQuery(compile(text));
  if (tx?.raw) return (text) => tx.raw(text);
  if (typeof tx?.query === 'function') return (text) => tx.query(text);
  if (tx?.execute) return (text) => tx.execute(text);
  if (typeof tx === 'function') return tx;
  throw invalidArgument(
    'within: expected your open transaction, or a function that runs a statement in it, such as (sql) => sequelize.query(sql, { transaction })',
  );
}

function recognize(client: Foreign): Driver | undefined {
  if (client.$transaction) return client.$connect && prismaDriver(client);
  if (isPool(client)) return poolDriver(client);
  if (isPostgresJs(client)) return postgresJsDriver(client);
  if (client.getExecutor) return kyselyDriver(client);
  if (client.client?.driverName === 'pg') return knexDriver(client);
  return client.session?.client && drizzleDriver(client.session);
}

function isPostgresJs(client: Foreign): boolean {
  return Boolean(client.unsafe && client.begin && client.options);
}

function isPool(client: Foreign): boolean {
  return typeof client.totalCount === 'number';
}

/** Drizzle makes its transaction from a copy of its session, which uses the guard's connection. */
function drizzleDriver(session: Foreign): Driver | undefined {
  const wrap = (client: Foreign, work: (tx: Foreign) => unknown) =>
    Object.create(session, { client: { value: client } }).transaction(work);
  if (isPool(session.client)) return poolDriver(session.client, wrap);
  if (!isPostgresJs(session.client)) return undefined;
  return postgresJsDriver(session.client, (sql, work) =>
    wrap({ begin: (run: (tx: Foreign) => unknown) => run(sql) }, work),
  );
}
