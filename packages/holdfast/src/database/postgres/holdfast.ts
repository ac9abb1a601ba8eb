/** `createHoldfast` for PostgreSQL. */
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
  /** The isolation level for Holdfast's transactions. Defaults to the database's setting. */
  readonly isolation?: 'read committed' | 'repeatable read' | 'serializable' | undefined;
  /**
   * How many of your pool's connections Holdfast can count on. It leaves two of them free. Set this if
   * other code keeps more than one connection checked out, or if you use Kysely on `pg`, which hides its pool.
   * Defaults to the size that the client reports, or 10.
   */
  readonly poolSize?: number | undefined;
  /**
   * Allows a server that has `fsync` turned off, and so can lose committed changes. Only use this
   * for development and tests.
   */
  readonly allowUnsafe?: boolean | undefined;
  /** Adds `holdfast.follow`, which fences code that doesn't pass a `tx`. Pass `followQueries()` from `holdfast/follow`. @beta */
  readonly follow?: FollowPlugin | undefined;
}

/**
 * Sets up Holdfast on PostgreSQL, and adds `holdfast.follow` to fence code that doesn't pass a
 * `tx`.
 * @beta
 */
export function createHoldfast<C extends PostgresClient>(
  client: C,
  options: PostgresHoldfastOptions & { readonly follow: FollowPlugin },
): Promise<Holdfast<TransactionOf<C>> & CanFollow>;
/**
 * Sets up Holdfast on PostgreSQL, and creates its schema if it's missing. Pass a `pg` pool, or
 * Prisma, TypeORM, Sequelize, MikroORM, Drizzle, Kysely, Knex, or postgres.js. Locks are kept in
 * the same database unless you set `locks`.
 *
 * Throws `unavailable` if the database can't be reached, `permission-denied` if your role can't
 * install or use the schema, and `unsupported` if Holdfast can't work with this client or server.
 * Throws `backend-mismatch` if the database already uses a different lock backend.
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
      "`follow` must be the result of followQueries(), which you can import from 'holdfast/follow'.",
    );
  if (isolation !== undefined && !ISOLATIONS.includes(isolation))
    throw invalidArgument(
      `\`isolation\` must be one of ${ISOLATIONS.join(', ')}, but got ${isolation}.`,
    );
  const driver = await chooseDriver(client);
  const following = follow?.attach(driver);
  const source = postgresSource(driver, { ...options, following });
  const { allowUnsafe, locks } = options;
  // `allowUnsafe` also applies to the lock backend if that's PostgreSQL, so users only have to set
  // it once.
  const isForBackend =
    allowUnsafe &&
    !isLockProvider(locks) &&
    (locks === undefined || schemeOf(locks).startsWith('postgres'));
  const backend = isForBackend ? { allowUnsafe, ...options.backend } : options.backend;
  const sql = await describeClient(client);
  return await openHoldfast({ ...source, sql }, { ...options, backend }, following);
}
