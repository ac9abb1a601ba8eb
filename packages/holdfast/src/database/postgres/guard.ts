/** The guard for PostgreSQL. It runs work in a transaction that no other holder of its lock can overtake. */

import { realClock } from '../../base/node/system.ts';
import type { Client, CloseOptions } from '../../client/client.ts';
import { checkRule, type TokenRule } from '../../guard/fence.ts';
import { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import { checkGuardOptions, type GuardOptions } from '../../guard/grants/guard-options.ts';
import type { PresentedGrant } from '../../guard/grants/presented-grant.ts';
import type { EnterOptions } from '../../guard/guard.ts';
import { Forgetting } from '../../guard/marks/forgetting.ts';
import { type Duration, parseDuration, parseDurationStrict } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { Fenceable } from '../../model/grant.ts';
import { checkOptions } from '../../model/options.ts';
import { withAfterCommit } from '../after-commit.ts';
import { assembleCalls } from '../durable/assemble.ts';
import type { DurableCalls } from '../durable/calls.ts';
import type { Port } from '../durable/port.ts';
import { Rows } from '../durable/rows.ts';
import type { WorkContext } from '../joined-calls.ts';
import { chooseSender } from '../orms/index.ts';
import { chooseDriver, type PostgresClient, type TransactionOf } from './clients/index.ts';
import { probeClient } from './clients/probe.ts';
import { FencedDatabase, type TransactionSettings } from './fenced-database.ts';
import type { GuardedTransaction } from './guarded-transaction.ts';
import { postgresPort } from './port.ts';
import { hasSchema, prepareDatabase } from './setup.ts';
import type { Driver } from './transaction.ts';
import { TransactionLocks } from './transaction-locks.ts';
import { Locker, type PostgresLockOptions } from './with-lock.ts';

const ISOLATIONS = ['read committed', 'repeatable read', 'serializable'] as const;

export interface PostgresGuardOptions extends GuardOptions {
  /**
   * How long a process may be paused within a transaction. Then the database rolls that back, so that the next holder
   * can work. Work that only awaits something slow is not paused. It is also the default `lock_timeout` of the work. 0 sets no limit. @default '10s'
   */
  readonly idleTimeout?: Duration | undefined;
  /** The isolation level of the guard's transactions. Default: the level of the database. */
  readonly isolation?: 'read committed' | 'repeatable read' | 'serializable' | undefined;
  /** How long finished ticks, jobs, effects and results of `once` are kept. After that, their ids can run again. @default '30d' */
  readonly rememberFor?: Duration | undefined;
  /**
   * The number of connections of the client's pool. The guard leaves one of them free. Only Kysely needs this, because
   * it hides its pool. Default: what the client reveals, or 10.
   */
  readonly poolSize?: number | undefined;
}

export interface PostgresEnterOptions extends EnterOptions {
  /** With `single-use`, a token commits only one transaction. @default 'reusable' */
  readonly rule?: TokenRule | undefined;
}

export interface PostgresFenceOptions<Tx> extends EnterOptions {
  /**
   * A transaction that you have begun yourself, or a function that runs a statement in it and returns its rows. Call `fence` before you
   * read. No newer holder can then work until that transaction has ended.
   */
  readonly within?: Tx | ((sql: string) => unknown) | { query(sql: string): unknown } | undefined;
}

/** The work gets a transaction, which is committed when the work returns, and rolled back when it throws. */
export interface PostgresGuard<Tx> extends DurableCalls<Tx>, Fenceable, AsyncDisposable {
  /**
   * Takes the lock, runs the work, and releases the lock. The call settles after the work, and keeps the lock until
   * then, unless it has a `timeLimit`. If the lock is lost after the work has begun, the outcome is unknown. There may be
   * no token; if you need one, take the lock with `hf`, and call `enter`.
   */
  withLock<T>(
    name: string | readonly string[],
    work: (tx: Tx, context: WorkContext) => T | PromiseLike<T>,
    options?: PostgresLockOptions<Tx>,
  ): Promise<T>;
  /** Runs the work under a grant that this or another process holds. Errors: `stale`, `too-old`, `wrong-lock`, `token-invalid`. */
  enter<T>(
    grant: PresentedGrant,
    work: (tx: Tx) => T | PromiseLike<T>,
    options?: PostgresEnterOptions,
  ): Promise<T>;
  fence(grant: PresentedGrant, options?: PostgresFenceOptions<Tx>): Promise<void>;
  /** Closes neither `hf` nor the client of the database. `drain` applies to the locks of a guard without `hf`. */
  close(options?: CloseOptions): Promise<void>;
}

/** The default size of a pool of `pg`. */
const POOL_SIZE = 10;
const ENTER_OPTIONS = { lock: 'string', wait: true, signal: true } as const;

/**
 * Guards the database of a client: Prisma, TypeORM, Sequelize, MikroORM, Drizzle, Kysely, Knex, a pool of `pg`, or postgres.js. Installs the guard's
 * schema if it is missing. Without `hf`, the locks are kept in the same database. Errors: `permission-denied` if the role may not; `unsupported`, `unavailable`.
 */
export async function guardPostgres<C extends PostgresClient>(
  client: C,
  options: PostgresGuardOptions = {},
): Promise<PostgresGuard<TransactionOf<C>>> {
  checkGuardOptions(options, {
    idleTimeout: true,
    isolation: true,
    rememberFor: true,
    poolSize: 'number',
  });
  const verifier = new GrantVerifier('postgres', { ...options, clock: options.clock ?? realClock });
  const driver = await chooseDriver(client);
  const database = new FencedDatabase(driver, verifier, parseSettings(options, driver));
  await prepareDatabase(driver, verifier.clock);
  const usualIsolation = await probeClient(driver, verifier.clock);
  const own = options.hf ? undefined : await openOwnClient(driver, options);
  const hf = options.hf ?? own;
  const context = (hf as Partial<Client> | undefined)?.context;
  const transactionLocks = context && new TransactionLocks(database, context);
  // A guard without `hf` may be used only with the grants of another engine. So it does not pin its own engine before
  // the first `withLock`.
  if (!own) await transactionLocks?.pin();

  type Tx = TransactionOf<C>;

  async function enter<T>(
    presented: PresentedGrant,
    work: (open: GuardedTransaction) => Promise<T>,
    entry: PostgresEnterOptions,
  ): Promise<T> {
    const { signal } = entry;
    const [rule, waitMs] = [checkRule(entry.rule), parseWait(entry)];
    const grants = await verifier.verify(presented, { lock: entry.lock, mustKnowLock: true });
    return await database.enter({ grants, rule, waitMs, signal }, work);
  }

  const locker = new Locker({
    options: { ...options, hf },
    database,
    verifier,
    transactionLocks,
    isReadCommitted: (options.isolation ?? usualIsolation) === 'read committed',
    enter,
  });
  const rows = new Rows(postgresPort<Tx>(database), verifier, { ...options, hf });
  const close = async (closeOptions?: CloseOptions): Promise<void> => {
    // Jobs record their end while they still have their locks, unless they get time to finish.
    if (closeOptions?.drain !== undefined) await own?.close(closeOptions);
    await rows.close();
    await own?.close(closeOptions);
    await database.close();
  };
  return {
    enter: withAfterCommit(
      async <T>(
        presented: PresentedGrant,
        work: (tx: Tx) => T | PromiseLike<T>,
        entry: PostgresEnterOptions = {},
      ) => {
        checkOptions(entry, { ...ENTER_OPTIONS, rule: true });
        if (typeof work !== 'function')
          throw invalidArgument('expected enter(grant, work, options)');
        return await enter(presented, (open) => open.work(work), entry);
      },
    ),
    withLock: withAfterCommit(locker.withLock.bind(locker)),
    async fence(presented, entry: PostgresFenceOptions<unknown> = {}) {
      checkOptions(entry, { ...ENTER_OPTIONS, within: true });
      const { lock, signal, within } = entry;
      const limits = { waitMs: parseWait(entry), signal };
      if (within === undefined) {
        const grants = await verifier.verify(presented, { lock });
        return await database.enter({ grants, rule: 'fence', ...limits }, async () => {});
      }
      const send = chooseSender(within);
      const grants = await verifier.verify(presented, { lock, mustKnowLock: true });
      await database.admitWithin({ grants, rule: 'reusable', ...limits }, send);
    },
    ...assembleCalls(rows),
    close,
    [Symbol.asyncDispose]: () => close(),
  };
}

/** The port to the jobs and effects of a database, or `undefined` if it has no guard. Installs and upgrades nothing. */
export async function findPostgresPort(client: PostgresClient): Promise<Port<unknown> | undefined> {
  const driver = await chooseDriver(client);
  if (!(await hasSchema(driver, realClock))) return undefined;
  const verifier = new GrantVerifier('postgres', { clock: realClock });
  const database = new FencedDatabase(driver, verifier, parseSettings({}, driver));
  return postgresPort(database);
}

/** A client whose engine is in the guarded database. It connects when it is first used. */
async function openOwnClient(
  { reveal }: Driver,
  { clock, tracer }: GuardOptions,
): Promise<Client | undefined> {
  if (!reveal) return undefined;
  const { connectOnDemand } = await import('../own-client.ts');
  return connectOnDemand(reveal, { clock, tracer });
}

function parseSettings(options: PostgresGuardOptions, driver: Driver): TransactionSettings {
  const {
    idleTimeout = '10s',
    isolation,
    forgetAfter,
    poolSize = driver.poolSize ?? POOL_SIZE,
  } = options;
  if (poolSize < 1) throw invalidArgument('poolSize: expected 1 or more');
  if (isolation !== undefined && !ISOLATIONS.includes(isolation)) {
    throw invalidArgument(`isolation: expected ${ISOLATIONS.join(', ')}, got ${isolation}`);
  }
  const idleMs = toSetting(parseDurationStrict(idleTimeout, 'idleTimeout'));
  return { idleMs, isolation, poolSize, forgetting: Forgetting.after(forgetAfter) };
}

/**
 * The shortest `lock_timeout` that the guard sets. PostgreSQL reads 0 as no limit, and also applies the limit to its
 * own short locks, as on a table that grows.
 */
const WAIT_MS_MIN = 100;

function parseWait({ wait }: EnterOptions): number | undefined {
  if (wait === undefined) return undefined;
  return toSetting(Math.max(parseDuration(wait, 'wait'), WAIT_MS_MIN));
}

function toSetting(ms: number): number {
  return Math.min(Math.ceil(ms), 2 ** 31 - 1);
}
