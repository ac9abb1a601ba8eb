/** Recognizes the user's database client by its members, so that no client has to be imported. */

import { HoldfastError } from '../../../model/errors.ts';
import type { Foreign } from '../../orms/foreign.ts';
import {
  findBridge,
  type OrmClient,
  type OrmTransaction,
  wrapInDrizzle,
} from '../../orms/index.ts';
import type { Driver } from '../gate.ts';
import { bridgeDriver, poolDriver } from './pg.ts';

/** An ORM or query builder; Drizzle for PostgreSQL; the `sql` of postgres.js; a pool of `pg`. */
export type PostgresClient =
  | OrmClient
  | { transaction: unknown; selectDistinctOn: unknown }
  | { begin: unknown; unsafe: unknown }
  | { connect: unknown; totalCount: number };

/** The client's own type of transaction. */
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

/** Errors: `unsupported`. */
export async function chooseDriver(client: Foreign): Promise<Driver> {
  const driver = client ? await recognize(client) : undefined;
  if (driver) return driver;
  throw new HoldfastError(
    client ? 'unsupported' : 'invalid-argument',
    'expected a pool of pg, the sql of postgres.js, Drizzle on one of these, or Prisma, TypeORM, Sequelize, MikroORM, Kysely or Knex on PostgreSQL. ' +
      'The guard begins its own transactions, so it takes no open transaction, single connection or HTTP driver. ' +
      'On Neon, pass a pool in place of neon(); for PGlite, a pool on its socket server. ' +
      'With another library, pass a pool of pg, and fence your own transactions with fence(grant, { tx })',
  );
}

/** A program uses one client, so the drivers for the others are never loaded. */
async function recognize(client: Foreign): Promise<Driver | undefined> {
  if (client.$transaction)
    return client.$connect && (await import('./prisma.ts')).prismaDriver(client);
  if (isPool(client)) return poolDriver(client);
  if (isPostgresJs(client)) return (await import('./postgres-js.ts')).postgresJsDriver(client);
  if (client.session?.client) return drizzleDriver(client.session);
  const bridge = await findBridge(client);
  if (bridge?.driver !== 'pg') return undefined;
  if ('acquire' in bridge) return bridgeDriver(bridge);
  return (await import('./kysely.ts')).kyselyDriver(bridge);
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
