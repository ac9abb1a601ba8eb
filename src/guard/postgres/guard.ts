/** The guard for PostgreSQL. It raises the mark of a lock first in the transaction that does the work. */

import type { AcquireOptions } from '../../client/acquire.ts';
import type { Grant } from '../../client/grant.ts';
import type { Recurrence } from '../../client/schedule/expression.ts';
import type { Schedule } from '../../client/schedule/schedule.ts';
import type { ScheduleOptions } from '../../client/schedule/scheduler.ts';
import { atomicJobs, type Tick } from '../../client/schedule/tick.ts';
import { type Duration, parseDuration, parseDurationStrict } from '../../model/duration.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { Fenceable } from '../../model/grant.ts';
import { checkOptions } from '../../model/options.ts';
import { checkRule, type TokenRule } from '../fence.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import { checkGuardOptions, type GuardOptions } from '../grants/guard-options.ts';
import type { PresentedGrant } from '../grants/presented-grant.ts';
import { type EnterOptions, type Guard, withLockOf } from '../guard.ts';
import { Forgetting } from '../marks/forgetting.ts';
import { chooseDriver, type PostgresClient, type TransactionOf } from './clients/index.ts';
import { FencedDatabase, type Settings, WAIT_MS } from './fenced-database.ts';
import { runOnce } from './once.ts';
import { prepareDatabase } from './setup.ts';
import type { Foreign } from './transaction.ts';

const ISOLATIONS = ['read committed', 'repeatable read', 'serializable'] as const;

export interface PostgresGuardOptions extends GuardOptions {
  /**
   * How long a transaction may be idle between two statements. Then the database rolls it back, so that a paused holder
   * does not block the next one. 0 sets no limit. @default '10s'
   */
  readonly idleTimeout?: Duration | undefined;
  /** Default: that of the database. */
  readonly isolation?: (typeof ISOLATIONS)[number] | undefined;
  /** How long the ids of `once` and of ticks are kept. After that, their work can run again. @default '30d' */
  readonly rememberFor?: Duration | undefined;
}

export interface PostgresEnterOptions extends EnterOptions {
  /** With `single-use`, a token commits only one transaction. @default 'reusable' */
  readonly rule?: TokenRule | undefined;
}

export interface OnceOptions {
  /**
   * An id that is stored in the transaction. If work with this id and this lock has committed before, the call does
   * nothing and returns `undefined`. A transaction that loses its connection is repeated.
   */
  readonly once: string | undefined;
}

/** The work gets a transaction, which is committed when the work returns, and rolled back when it throws. */
export interface PostgresGuard<Tx> extends Guard<Tx>, Fenceable {
  withLock<T>(
    name: string | readonly string[],
    work: (tx: Tx, grant: Grant) => T | PromiseLike<T>,
    options: AcquireOptions & OnceOptions,
  ): Promise<T | undefined>;
  withLock<T>(
    name: string | readonly string[],
    work: (tx: Tx, grant: Grant) => T | PromiseLike<T>,
    options?: AcquireOptions,
  ): Promise<T>;
  enter<T>(
    grant: PresentedGrant,
    work: (tx: Tx) => T | PromiseLike<T>,
    options: PostgresEnterOptions & OnceOptions,
  ): Promise<T | undefined>;
  enter<T>(
    grant: PresentedGrant,
    work: (tx: Tx) => T | PromiseLike<T>,
    options?: PostgresEnterOptions,
  ): Promise<T>;
  fence(grant: PresentedGrant, options?: EnterOptions): Promise<void>;
  /** Like `hf.schedule`. Each tick takes effect once, also if the database restarts during it. Needs the option `hf`. */
  schedule(
    name: string,
    when: Recurrence,
    job: (tx: Tx, tick: Tick) => unknown,
    options?: ScheduleOptions,
  ): Schedule;
}

const ENTER_OPTIONS = { lock: 'string', wait: true, signal: true } as const;

/**
 * Guards the database of a client: Prisma, Drizzle, Kysely, Knex, a pool of `pg`, or postgres.js. Installs the guard's
 * schema if it is missing. Errors: `permission-denied` if the role may not; `unsupported`, `unavailable`.
 */
export async function guardPostgres<C extends PostgresClient>(
  client: C,
  options: PostgresGuardOptions = {},
): Promise<PostgresGuard<TransactionOf<C>>> {
  checkGuardOptions(options, { idleTimeout: true, isolation: true, rememberFor: true });
  const { hf, rememberFor = '30d' } = options;
  const keepMs = parseDurationStrict(rememberFor, 'rememberFor');
  const verifier = new GrantVerifier('postgres', options);
  const driver = chooseDriver(client);
  const database = new FencedDatabase(driver, verifier, parseSettings(options));
  await prepareDatabase(driver, verifier.clock);

  async function enter(
    presented: PresentedGrant,
    work: (tx: Foreign) => unknown,
    entry: PostgresEnterOptions & Partial<OnceOptions> = {},
    retryMs?: number,
  ): Promise<Foreign> {
    checkOptions(entry, { ...ENTER_OPTIONS, rule: true, once: 'string' });
    if (typeof work !== 'function') throw invalidArgument('expected enter(grant, work, options)');
    const { once: id, signal } = entry;
    const [rule, waitMs] = [checkRule(entry.rule), parseWait(entry)];
    const grants = await verifier.verifyEntry(presented, entry.lock);
    const admission = { grants, rule, waitMs, signal };
    if (id === undefined) return await database.transact(admission, (tx) => work(tx));
    const once = { id, work, keepMs, retryMs: retryMs ?? waitMs ?? WAIT_MS };
    return await runOnce(database, admission, once);
  }

  const close = () => database.close();
  return {
    enter,
    async withLock(
      name: Foreign,
      work: Foreign,
      { once, ...rest }: Foreign = {},
    ): Promise<Foreign> {
      const withLock = withLockOf(options, (grant, run, entry) =>
        enter(grant, run, { ...entry, once }),
      );
      return await withLock(name, work, rest);
    },
    async fence(presented, entry = {}) {
      checkOptions(entry, ENTER_OPTIONS);
      const grants = await verifier.verifyAny(presented, entry.lock);
      const { signal } = entry;
      await database.transact(
        { grants, rule: 'fence', waitMs: parseWait(entry), signal },
        () => {},
      );
    },
    schedule(name, when, job, scheduleOptions) {
      if (!hf) throw invalidArgument('schedule takes locks: open the guard with { hf }');
      if (!hf.schedule)
        throw new HoldfastError(
          'unsupported',
          'Kubernetes Leases keep no schedules: connect `hf` to the database',
        );
      if (typeof job !== 'function') {
        throw invalidArgument('expected schedule(name, when, job, options)');
      }
      // A tick waits for the database until its signal aborts.
      const run = (tick: Tick) =>
        enter(tick, (tx) => job(tx, tick), { once: tick.id, signal: tick.signal }, Infinity);
      atomicJobs.add(run);
      return hf.schedule(name, when, run, scheduleOptions);
    },
    close,
    [Symbol.asyncDispose]: close,
  };
}

function parseSettings(options: PostgresGuardOptions): Settings {
  const { idleTimeout = '10s', isolation, forgetAfter } = options;
  if (isolation !== undefined && !ISOLATIONS.includes(isolation)) {
    throw invalidArgument(`isolation: expected ${ISOLATIONS.join(', ')}, got ${isolation}`);
  }
  const idleMs = toSetting(parseDurationStrict(idleTimeout, 'idleTimeout'));
  return { idleMs, isolation, forgetting: Forgetting.after(forgetAfter) };
}

/** To PostgreSQL, 0 means no limit. Its own short locks, as on a table that grows, count as waiting, too. */
const WAIT_MS_MIN = 100;

function parseWait({ wait }: EnterOptions): number | undefined {
  if (wait === undefined) return undefined;
  return toSetting(Math.max(parseDuration(wait, 'wait'), WAIT_MS_MIN));
}

function toSetting(ms: number): number {
  return Math.min(Math.ceil(ms), 2 ** 31 - 1);
}
