/** The guard over a `DatabaseAdapter`. It runs work in a transaction that begins by locking and raising the marks. */
import { linkAbort } from '../../base/abort.ts';
import { abortAfter, sleep } from '../../base/clock.ts';
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import type { Fenceable } from '../../model/grant.ts';
import { checkOptions } from '../../model/options.ts';
import { checkImplementation, LIMIT_MS_MAX, notFencedInTime, parseWait } from '../contract.ts';
import { GrantVerifier, type VerifiedGrants } from '../grants/grant-verifier.ts';
import { checkGuardOptions, type GuardOptions, refuseForgetting } from '../grants/guard-options.ts';
import { type LockGrant, refuse } from '../grants/verified-grant.ts';
import { type EnterOptions, type Guard, withLockOf } from '../guard.ts';
import { Forgetting, type Sweep } from '../marks/forgetting.ts';
import { ensureComparable, fenceAccess } from '../marks/mark.ts';
import type { DatabaseAdapter } from './adapter.ts';
import { DatabaseMarks } from './marks.ts';
import { PoolShare } from './pool-share.ts';
import { AdapterTransaction, type TransactionPlan } from './transaction.ts';
import { Turns } from './turns.ts';

export interface DatabaseGuardOptions extends GuardOptions {
  /** How long a process may be paused within a transaction, if the database can enforce that. @default '10s' */
  readonly idleTimeout?: Duration | undefined;
}

/**
 * The work gets a transaction, which is committed when the work returns. It is rolled back, together with its mark, when
 * the work throws, the caller aborts, the grant ends, or the guard is closed. `fence` commits a mark by itself.
 */
export interface DatabaseGuard<Tx> extends Guard<Tx>, Fenceable {}

/** The pause before the next attempt on a database that cannot wait for a row lock. */
const RETRY_MS = 20;
/** Holders may wait behind a transaction of a sweep, so it must be short. */
const SWEEP_STEP_MS_MAX = 5_000;
const SWEEP_WAIT_MS = 1_000;

/** Makes a guard of an adapter, whose table must exist. Errors: `invalid-argument`. */
export function guardDatabase<Tx>(
  adapter: DatabaseAdapter<Tx>,
  options: DatabaseGuardOptions = {},
): DatabaseGuard<Tx> {
  checkImplementation(adapter, ['transaction', 'lockMark', 'saveMark', 'readMark']);
  if (Object(adapter.pool) !== adapter.pool)
    throw invalidArgument('pool: expected the object that owns the connections');
  if (!(adapter.poolSize >= 1)) throw invalidArgument('poolSize: expected 1 or more');
  checkGuardOptions(options, { idleTimeout: true });
  if (!adapter.listMarks || !adapter.deleteMark) {
    refuseForgetting(options, `the adapter ${adapter.name} lacks listMarks or deleteMark`);
  }
  const verifier = new GrantVerifier(adapter.name, options);
  const database = new GuardedDatabase(adapter, verifier, options);
  const enter: Guard<Tx>['enter'] = async (presented, work, entry = {}) => {
    checkOptions(entry, { lock: 'string', wait: true, signal: true });
    if (typeof work !== 'function') throw invalidArgument('expected enter(grant, work, options)');
    const grants = await verifier.verify(presented, { lock: entry.lock, mustKnowLock: true });
    return await database.enter(grants, entry, work);
  };
  const close = () => database.close();
  return {
    withLock: withLockOf(options, enter),
    enter,
    fence: async (grant, entry = {}) => database.enter(await verifier.verify(grant), entry),
    close,
    [Symbol.asyncDispose]: close,
  };
}

type Limits = Pick<TransactionPlan, 'waitMs' | 'signal'>;

/** The two parts of a transaction. Only `prepare`, the guard's own part, is repeated after a `conflict`. */
interface Steps<Tx, T> {
  readonly grants?: readonly LockGrant[];
  prepare(tx: Tx): Promise<T>;
  work?(tx: Tx): Promise<void>;
}

class GuardedDatabase<Tx> {
  readonly #adapter: DatabaseAdapter<Tx>;
  readonly #verifier: GrantVerifier;
  readonly #idleMs: number;
  readonly #forgetting: Forgetting | undefined;
  readonly #marks: DatabaseMarks<Tx>;
  readonly #pool: PoolShare;
  /** The transactions of one grant would wait for each other in the database, where no deadlock is noticed. */
  readonly #turns: Turns;
  readonly #closing = new AbortController();
  #authority: string | undefined;
  #sweeping: Promise<void> | undefined;

  constructor(
    adapter: DatabaseAdapter<Tx>,
    verifier: GrantVerifier,
    options: DatabaseGuardOptions,
  ) {
    this.#adapter = adapter;
    this.#verifier = verifier;
    this.#idleMs = parseIdleTimeout(options);
    this.#forgetting = Forgetting.after(options.forgetAfter);
    this.#marks = new DatabaseMarks(adapter, verifier, this.#forgetting?.intervalMs);
    this.#pool = PoolShare.of(adapter.pool, adapter.poolSize);
    this.#turns = new Turns(verifier.clock);
  }

  /** Without `work`, only fences. `wait` limits all steps before the work together. */
  async enter<T = void>(
    grants: VerifiedGrants,
    entry: EnterOptions,
    work?: (tx: Tx) => T | PromiseLike<T>,
  ): Promise<T> {
    const { clock } = this.#verifier;
    const { token, generation = 0, resource, lockName: name } = grants[0];
    const waitMs = parseWait(entry);
    const timeoutError = () => notFencedInTime(this.#adapter.name);
    const { controller, signal, unlink } = linkAbort(entry.signal, this.#closing.signal);
    const endWait = clock.wakeAt(clock.now() + waitMs, () => controller.abort(timeoutError()));
    let result: T | undefined;
    const steps: Steps<Tx, void> = {
      grants,
      prepare: (tx) => this.#admit(tx, grants, work !== undefined),
      work: async (tx) => {
        endWait();
        for (const grant of grants) this.#verifier.reportAdmitted(grant);
        result = await work?.(tx);
      },
    };
    try {
      await this.#checkAuthority(grants[0], { waitMs, signal });
      const turn = { key: `${token} ${generation} ${resource}`, name, signal, timeoutError };
      await this.#turns.run(turn, () => this.#transact({ waitMs, signal }, steps));
      this.#sweepIfDue();
      return result as T;
    } finally {
      endWait();
      unlink();
    }
  }

  async close(): Promise<void> {
    this.#closing.abort(new HoldfastError('closed', 'the guard has been closed'));
    await this.#sweeping;
  }

  async #admit(tx: Tx, grants: VerifiedGrants, hasWork: boolean): Promise<void> {
    const [grant] = grants;
    await this.#marks.raise(
      tx,
      grants,
      hasWork && !grant.isReader ? 'reusable' : fenceAccess(grant),
    );
    if (!hasWork || !grant.isReader) return;
    if (this.#adapter.refuseWrites) return void (await this.#adapter.refuseWrites(tx));
    const text = `${this.#adapter.name} cannot keep a reader from writing: acquire the lock for writing`;
    refuse(grant, new HoldfastError('unsupported', text));
  }

  /** The pin has a short transaction of its own. In that of the work, its row would block the holders of all locks. */
  async #checkAuthority(grant: LockGrant, limits: Limits): Promise<void> {
    const { authority } = grant;
    if (!authority || authority === this.#authority) return;
    try {
      this.#authority = await this.#transact(limits, {
        prepare: (tx) => this.#marks.pin(tx, authority),
      });
    } catch (error) {
      throw withOutcome(error, 'rejected');
    }
    ensureComparable({ authority: this.#authority }, grant);
  }

  async #transact<T>(limits: Limits, { grants = [], prepare, work }: Steps<Tx, T>): Promise<T> {
    const { clock } = this.#verifier;
    const plan = { ...limits, clock, grants, idleMs: this.#idleMs };
    for (let isPrepared = false; ; ) {
      const transaction = new AdapterTransaction(this.#adapter, plan);
      const request = { clock, transaction, waitMs: limits.waitMs, hasLease: grants.length > 0 };
      try {
        return await this.#pool.run(request, async () => {
          const prepared = await transaction.prepare(prepare);
          isPrepared = true;
          await work?.(transaction.tx);
          return prepared;
        });
      } catch (error) {
        if (isPrepared || limits.signal.aborted || !HoldfastError.is(error, 'conflict'))
          throw error;
      }
      await sleep(clock, RETRY_MS);
    }
  }

  /** Runs in the background. After a failure, the marks stay until the next sweep. */
  #sweepIfDue(): void {
    const nowMs = this.#verifier.clock.wall();
    const due = this.#forgetting?.dueSweep(nowMs);
    if (!due || this.#sweeping) return;
    const finish = (): void => {
      this.#forgetting?.finishSweep(nowMs);
      this.#sweeping = undefined;
    };
    this.#sweeping = this.#sweep(due).then(finish, finish);
  }

  async #sweep(sweep: Sweep): Promise<void> {
    for (let after = ''; ; ) {
      const { keys, last } = await this.#sweepStep((tx) =>
        this.#marks.findUnused(tx, after, sweep),
      );
      // A holder may keep one of these rows locked, which must not end the sweep of the later pages.
      if (keys.length > 0)
        await this.#sweepStep((tx) => this.#marks.forget(tx, keys, sweep)).catch(() => {});
      if (last === undefined) return;
      after = last;
    }
  }

  #sweepStep<T>(prepare: (tx: Tx) => Promise<T>): Promise<T> {
    const { signal, unlink } = abortAfter(
      this.#verifier.clock,
      SWEEP_STEP_MS_MAX,
      undefined,
      this.#closing.signal,
    );
    return this.#transact({ waitMs: SWEEP_WAIT_MS, signal }, { prepare }).finally(unlink);
  }
}

function parseIdleTimeout({ idleTimeout = '10s' }: DatabaseGuardOptions): number {
  const idleMs = Math.ceil(parseDurationStrict(idleTimeout, 'idleTimeout'));
  if (idleMs === 0) throw invalidArgument('idleTimeout: expected more than 0');
  return Math.min(idleMs, LIMIT_MS_MAX);
}
