/**
 * Detects the user's database client by duck typing, so that we don't have to import any clients.
 */

import { HoldfastError, invalidArgument } from '../../../model/errors.ts';
import type { Foreign } from '../../orms/foreign.ts';
import {
  findBridge,
  type OrmClient,
  type OrmTransaction,
  wrapInDrizzle,
} from '../../orms/index.ts';
import { FENCE_ADVICE } from '../errors.ts';
import type { Driver } from '../gate.ts';
import { bridgeDriver, poolDriver } from './pg.ts';

/**
 * A `pg` pool, a postgres.js `sql` instance, Drizzle or Prisma 8 for PostgreSQL, or another supported ORM or
 * query builder.
 */
export type PostgresClient =
  | OrmClient
  | { contract: unknown; runtime: unknown; transaction: unknown }
  | { transaction: unknown; selectDistinctOn: unknown }
  | { begin: unknown; unsafe: unknown }
  | { connect: unknown; totalCount: number };

/** The type of `tx` for this client. */
export type TransactionOf<C> = C extends {
  totalCount: number;
  connect: { (): Promise<infer Tx>; (callback: never): void };
}
  ? Tx
  : C extends {
        unsafe: unknown;
        begin(options: string, callback: (tx: infer Tx) => never): unknown;
      }
    ? Tx
    : OrmTransaction<C>;

/** Returns the driver for a client. Throws `unsupported` if the client isn't recognized. */
export async function chooseDriver(client: Foreign): Promise<Driver> {
  if (typeof client === 'string')
    throw invalidArgument(
      'Expected a database client, but got a string. To connect with a URL, pass new pg.Pool({ connectionString: url }).',
    );
  const driver = client ? await recognize(client) : undefined;
  if (driver) return driver;
  throw new HoldfastError(
    client ? 'unsupported' : 'invalid-argument',
    'Unsupported database client. Pass a pg pool, a postgres.js instance, or Drizzle on top of either. You can also pass Prisma, TypeORM, Sequelize, MikroORM, Kysely, or Knex on PostgreSQL. ' +
      "Holdfast starts its own transactions, so it can't use an open transaction, a single connection, or an HTTP driver. " +
      'On Neon, pass a pool instead of neon(). For PGlite, pass a pool that connects to its socket server. ' +
      `Otherwise, pass a pg pool. ${FENCE_ADVICE}`,
  );
}

/** Loads drivers on demand, since an application normally uses only one client. */
async function recognize(client: Foreign): Promise<Driver | undefined> {
  if (client.$transaction)
    return client.$connect && (await import('./prisma.ts')).prismaDriver(client);
  if (isPool(client)) return poolDriver(client);
  if (isPostgresJs(client)) return (await import('./postgres-js.ts')).postgresJsDriver(client);
  if (client.session?.client) return drizzleDriver(client.session);
  const bridge = await findBridge(client);
  if (bridge?.driver !== 'pg') return undefined;
  if ('acquire' in bridge) return bridgeDriver(bridge);
  const onPostgresJs =
    client.getExecutor &&
    (await (await import('./kysely-postgres-js.ts')).kyselyPostgresJsDriver(client, bridge));
  return onPostgresJs ?? (await import('./kysely.ts')).kyselyDriver(bridge);
}

function isPostgresJs(client: Foreign): boolean {
  return Boolean(client.unsafe && client.begin && client.options);
}

function isPool(client: Foreign): boolean {
  return typeof client.totalCount === 'number';
}

async function drizzleDriver(session: Foreign): Promise<Driver | undefined> {
  const wrap = (client: Foreign, callback: (tx: Foreign) => unknown) =>
    wrapInDrizzle(session, client, callback);
  if (isPool(session.client)) return poolDriver(session.client, wrap);
  if (!isPostgresJs(session.client)) return undefined;
  const { postgresJsDriver } = await import('./postgres-js.ts');
  return postgresJsDriver(session.client, (sql, callback) =>
    wrap({ begin: (run: (tx: Foreign) => unknown) => run(sql) }, callback),
  );
}
