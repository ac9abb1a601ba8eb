/** The guard over a `DatabaseAdapter`. It runs work in a transaction that begins by locking and raising the marks. */

import { realClock } from '../base/node/system.ts';
import type { Grant } from '../client/grant.ts';
import type { RunOptions } from '../client/recipes/lockable.ts';
import { checkImplementation, LIMIT_MS_MAX } from '../guard/contract.ts';
import { GrantVerifier } from '../guard/grants/grant-verifier.ts';
import {
  checkGuardOptions,
  type GuardOptions,
  refuseForgetting,
} from '../guard/grants/guard-options.ts';
import type { PresentedGrant } from '../guard/grants/presented-grant.ts';
import type { EnterOptions, Guard } from '../guard/guard.ts';
import { Forgetting } from '../guard/marks/forgetting.ts';
import { type Duration, parseDurationStrict } from '../model/duration.ts';
import { invalidArgument } from '../model/errors.ts';
import type { Fenceable } from '../model/grant.ts';
import { checkOptions } from '../model/options.ts';
import type { DatabaseAdapter } from './adapter/contract.ts';
import { probeAdapter } from './adapter/probe.ts';
import { adapterPort, ensureCanSweep } from './adapter-port.ts';
import { withAfterCommit } from './after-commit.ts';
import { assembleCalls } from './durable/assemble.ts';
import type { DurableCalls } from './durable/calls.ts';
import { Rows } from './durable/rows.ts';
import { GuardedDatabase } from './guarded-database.ts';
import type { WorkContext } from './joined-calls.ts';
import { Locker } from './with-lock.ts';

export interface DatabaseGuardOptions extends GuardOptions {
  /**
   * How long a process may be paused within a transaction, if the database can enforce that. On every database, work
   * under a received grant may be silent only for so long. @default '10s'
   */
  readonly idleTimeout?: Duration | undefined;
  /** How long finished ticks, jobs, effects and results of `once` are kept. After that, their ids can run again. @default '30d' */
  readonly rememberFor?: Duration | undefined;
}

export interface DatabaseLockOptions<Tx>
  extends Pick<RunOptions, 'wait' | 'signal' | 'timeLimit' | 'ttl'> {
  /**
   * The `tx` of an enclosing `withLock` or `enter`. The work then runs in that transaction, which keeps this lock until
   * it ends, and cannot commit if the work fails. `wait` is then 10 s by default.
   */
  readonly within: Tx | undefined;
}

export interface DatabaseFenceOptions<Own> extends EnterOptions {
  /**
   * A transaction that you have begun yourself. Call `fence` before you read, and roll back if it fails. No newer holder
   * can then work until that transaction has ended.
   */
  readonly within?: Own | undefined;
}

/**
 * The work gets a transaction, which is committed when the work returns. It is rolled back, together with its mark, when
 * the work throws, the caller aborts, the grant ends, or the guard is closed. `fence` commits a mark by itself.
 */
export interface DatabaseGuard<Tx, Own = Tx> extends Guard<Tx>, DurableCalls<Tx>, Fenceable {
  withLock<T>(
    name: string | readonly string[],
    work: (tx: Tx, grant: Grant) => T | PromiseLike<T>,
    options?: RunOptions,
  ): Promise<T>;
  /** Joins the transaction of enclosing work. */
  withLock<T>(
    name: string | readonly string[],
    work: (tx: Tx, context: WorkContext) => T | PromiseLike<T>,
    options: DatabaseLockOptions<Tx>,
  ): Promise<T>;
  fence(grant: PresentedGrant, options?: DatabaseFenceOptions<Own>): Promise<void>;
}

const ENTER_OPTIONS = { lock: 'string', wait: true, signal: true } as const;

/**
 * Makes a guard of an adapter, whose table must exist, and proves that the adapter commits and rolls back. Errors:
 * `invalid-argument`, `unsupported`, `unavailable`.
 */
export async function guardDatabase<Tx>(
  adapter: DatabaseAdapter<Tx>,
  options: DatabaseGuardOptions = {},
): Promise<DatabaseGuard<Tx>> {
  const { guard, database } = assembleGuard(adapter, options);
  await probeAdapter(database);
  return guard;
}

/** Sends nothing to the database. */
export function assembleGuard<Tx>(
  adapter: DatabaseAdapter<Tx>,
  options: DatabaseGuardOptions,
): { guard: DatabaseGuard<Tx>; database: GuardedDatabase<Tx> } {
  checkImplementation(adapter, ['transaction', 'lockMark', 'saveMark', 'readMark']);
  if (Object(adapter.pool) !== adapter.pool)
    throw invalidArgument('pool: expected the object that owns the connections');
  if (!(adapter.poolSize >= 1)) throw invalidArgument('poolSize: expected 1 or more');
  checkGuardOptions(options, { idleTimeout: true, rememberFor: true });
  const canSweep = adapter.listMarks && adapter.deleteMark;
  const lack = `the adapter ${adapter.name} lacks listMarks or deleteMark`;
  if (!canSweep) refuseForgetting(options, lack);
  const verifier = new GrantVerifier(adapter.name, {
    ...options,
    clock: options.clock ?? realClock,
  });
  const database = new GuardedDatabase(adapter, verifier, {
    idleMs: parseIdleTimeout(options),
    forgetting: Forgetting.after(options.forgetAfter),
  });
  const locker = new Locker(database, options);
  const rows = new Rows(adapterPort(database), verifier, options);
  const calls = assembleCalls(rows);
  const close = () => rows.close().then(() => database.close());
  const guard: DatabaseGuard<Tx> = {
    withLock: withAfterCommit(locker.withLock.bind(locker)),
    enter: withAfterCommit<Guard<Tx>['enter']>(async (presented, work, entry = {}) => {
      checkOptions(entry, ENTER_OPTIONS);
      if (typeof work !== 'function') throw invalidArgument('expected enter(grant, work, options)');
      const grants = await verifier.verify(presented, { lock: entry.lock, mustKnowLock: true });
      return await database.enter(grants, entry, (open) => open.work(work));
    }),
    async fence(presented, entry: DatabaseFenceOptions<unknown> = {}) {
      checkOptions(entry, { ...ENTER_OPTIONS, within: true });
      const { lock, within } = entry;
      const grants = await verifier.verify(presented, { lock, mustKnowLock: within !== undefined });
      await (within === undefined
        ? database.enter(grants, entry)
        : database.admitWithin(within, grants, entry));
    },
    ...calls,
    schedule(...args) {
      ensureCanSweep(adapter);
      return calls.schedule(...args);
    },
    scheduleJob(...args) {
      ensureCanSweep(adapter);
      return calls.scheduleJob(...args);
    },
    close,
    [Symbol.asyncDispose]: close,
  };
  return { guard, database };
}

function parseIdleTimeout({ idleTimeout = '10s' }: DatabaseGuardOptions): number {
  const idleMs = Math.ceil(parseDurationStrict(idleTimeout, 'idleTimeout'));
  if (idleMs === 0) throw invalidArgument('idleTimeout: expected more than 0');
  return Math.min(idleMs, LIMIT_MS_MAX);
}
