/** Opens the guard for PostgreSQL. */
import { schemeOf } from '../../backend/open.ts';
import { isLockProvider } from '../../guard/grants/guard-options.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { CanFollow, FollowPlugin } from '../follow-hook.ts';
import { type Holdfast, openHoldfast } from '../holdfast.ts';
import { checkDatabaseOptions, type HoldfastOptions } from '../options.ts';
import { describeClient } from '../orms/index.ts';
import { chooseDriver, type PostgresClient, type TransactionOf } from './clients/index.ts';
import { postgresSource } from './dialect.ts';

const ISOLATIONS = ['read committed', 'repeatable read', 'serializable'] as const;

export interface PostgresHoldfastOptions extends HoldfastOptions {
  /** The isolation level of the guard's transactions. Default: the level of the database. */
  readonly isolation?: 'read committed' | 'repeatable read' | 'serializable' | undefined;
  /**
   * The number of connections of the client's pool. The guard leaves one of them free. Only Kysely needs this, because
   * it hides its pool. Default: what the client reveals, or 10.
   */
  readonly poolSize?: number | undefined;
  /** Accept a server with `fsync` off, which can lose acknowledged changes. For development and tests. */
  readonly allowUnsafe?: boolean | undefined;
  /** Adds `holdfast.follow`, which fences code that doesn't pass a `tx`. Pass `followQueries()` from `holdfast/follow`. @beta */
  readonly follow?: FollowPlugin | undefined;
}

/** Guards the database of a client, and adds `holdfast.follow` for code that doesn't pass a `tx`. @beta */
export function createHoldfast<C extends PostgresClient>(
  client: C,
  options: PostgresHoldfastOptions & { readonly follow: FollowPlugin },
): Promise<Holdfast<TransactionOf<C>> & CanFollow>;
/**
 * Sets Holdfast up on PostgreSQL, and creates its schema if it's missing. Pass a `pg` pool, or Prisma, TypeORM, Sequelize,
 * MikroORM, Drizzle, Kysely, Knex, or postgres.js. Locks are kept in the same database unless you set `locks`. Errors:
 * `permission-denied`, `unsupported`, `unavailable`, `backend-mismatch`.
 *
 * @example const holdfast = await createHoldfast(pool);
 */
export function createHoldfast<C extends PostgresClient>(
  client: C,
  options?: PostgresHoldfastOptions,
): Promise<Holdfast<TransactionOf<C>>>;
export async function createHoldfast<C extends PostgresClient>(
  client: C,
  options: PostgresHoldfastOptions = {},
): Promise<Holdfast<TransactionOf<C>>> {
  checkDatabaseOptions(options, {
    isolation: true,
    poolSize: 'number',
    allowUnsafe: 'boolean',
    follow: true,
  });
  const { isolation, follow } = options;
  if (follow !== undefined && typeof follow?.attach !== 'function')
    throw invalidArgument(
      "follow: expected followQueries(), which you can import from 'holdfast/follow'",
    );
  if (isolation !== undefined && !ISOLATIONS.includes(isolation))
    throw invalidArgument(`isolation: expected ${ISOLATIONS.join(', ')}, got ${isolation}`);
  const driver = await chooseDriver(client);
  const following = follow?.attach(driver);
  const source = postgresSource(driver, { ...options, following });
  const { allowUnsafe, locks } = options;
  // The one option also covers the PostgreSQL that keeps the locks.
  const isForBackend =
    allowUnsafe &&
    !isLockProvider(locks) &&
    (locks === undefined || schemeOf(locks).startsWith('postgres'));
  const backend = isForBackend ? { allowUnsafe, ...options.backend } : options.backend;
  const sql = await describeClient(client);
  return await openHoldfast({ ...source, sql }, { ...options, backend }, following);
}
