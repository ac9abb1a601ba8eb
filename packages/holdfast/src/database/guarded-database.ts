/** Runs the transactions of an adapter. Those of the user's work begin by locking and raising the marks. */
import { abortable, linkAbort } from '../base/abort.ts';
import { abortAfter, sleep } from '../base/clock.ts';
import { notFencedInTime, parseWait } from '../guard/contract.ts';
import type { GrantVerifier, VerifiedGrants } from '../guard/grants/grant-verifier.ts';
import { type LockGrant, refuse } from '../guard/grants/verified-grant.ts';
import type { EnterOptions } from '../guard/guard.ts';
import type { Forgetting, Sweep } from '../guard/marks/forgetting.ts';
import { ensureComparable, fenceAccess } from '../guard/marks/mark.ts';
import { abortError, HoldfastError, withOutcome } from '../model/errors.ts';
import type { DatabaseAdapter } from './adapter/contract.ts';
import { DatabaseMarks } from './adapter/marks.ts';
import { PoolShare } from './pool-share.ts';
import { AdapterTransaction, adapterError, type TransactionPlan } from './transaction.ts';
import { Turns, waitForTurn } from './turns.ts';

/** The pause before the next attempt on a database that cannot wait for a row lock. */
const RETRY_MS = 20;
/** Holders may wait behind a transaction of a sweep, so it must be short. */
const SWEEP_STEP_MS_MAX = 5_000;
const SWEEP_WAIT_MS = 1_000;

type Limits = Pick<TransactionPlan, 'waitMs' | 'signal'> & Pick<Entry, 'idleMs'>;

interface Entry extends EnterOptions {
  /** Shortens the idle limit of the guard. */
  readonly idleMs?: number | undefined;
}

/** The two parts of a transaction. Only `prepare`, the guard's own part, is repeated after a `conflict`. */
interface Steps<Tx, T> {
  readonly grants?: readonly LockGrant[];
  prepare(tx: Tx): Promise<T>;
  work?(open: AdapterTransaction<Tx>): Promise<void>;
}

export class GuardedDatabase<Tx> {
  readonly adapter: DatabaseAdapter<Tx>;
  readonly verifier: GrantVerifier;
  readonly #idleMs: number;
  readonly #forgetting: Forgetting | undefined;
  readonly #marks: DatabaseMarks<Tx>;
  readonly #pool: PoolShare;
  /** The transactions of one grant would wait for each other in the database, where no deadlock is noticed. */
  readonly #turns: Turns;
  readonly #closing = new AbortController();
  #authority: string | undefined;
  readonly #open = new WeakMap<object, AdapterTransaction<Tx>>();
  #sweeping: Promise<void> | undefined;

  constructor(
    adapter: DatabaseAdapter<Tx>,
    verifier: GrantVerifier,
    settings: { readonly idleMs: number; readonly forgetting: Forgetting | undefined },
  ) {
    this.adapter = adapter;
    this.verifier = verifier;
    this.#idleMs = settings.idleMs;
    this.#forgetting = settings.forgetting;
    this.#marks = new DatabaseMarks(adapter, verifier, this.#forgetting?.intervalMs);
    this.#pool = PoolShare.of(adapter.pool, adapter.poolSize);
    this.#turns = new Turns(verifier.clock);
  }

  /** Without `work`, only fences. `wait` limits all steps before the work together. */
  async enter<T = void>(
    grants: VerifiedGrants,
    entry: Entry,
    work?: (open: AdapterTransaction<Tx>) => Promise<T>,
  ): Promise<T> {
    const { clock } = this.verifier;
    const { token, generation = 0, resource, lockName: name } = grants[0];
    const waitMs = parseWait(entry);
    const timeoutError = () => notFencedInTime(this.adapter.name);
    const { controller, signal, unlink } = linkAbort(entry.signal, this.#closing.signal);
    const endWait = clock.wakeAt(clock.now() + waitMs, () => controller.abort(timeoutError()));
    let result: T | undefined;
    const steps: Steps<Tx, void> = {
      grants,
      prepare: (tx) => this.#admit(tx, grants, work !== undefined),
      work: async (open) => {
        endWait();
        this.#open.set(Object(open.tx), open);
        for (const grant of grants) this.verifier.reportAdmitted(grant);
        result = await work?.(open);
      },
    };
    try {
      await this.#checkAuthority(grants[0], { waitMs, signal });
      const turn = { key: `${token} ${generation} ${resource}`, name, signal, timeoutError };
      await this.#turns.run(turn, () =>
        this.#transact({ waitMs, signal, idleMs: entry.idleMs }, steps),
      );
      this.#sweepIfDue();
      return result as T;
    } finally {
      endWait();
      unlink();
    }
  }

  /** For work that a row of its own keeps apart from other callers. */
  async runWithoutGrant<T>(
    entry: Entry,
    work: (open: AdapterTransaction<Tx>) => Promise<T>,
  ): Promise<T> {
    const { signal, unlink } = linkAbort(entry.signal, this.#closing.signal);
    let result: T | undefined;
    const steps: Steps<Tx, void> = {
      prepare: async () => {},
      work: async (open) => {
        this.#open.set(Object(open.tx), open);
        result = await work(open);
      },
    };
    try {
      await this.#transact({ waitMs: parseWait(entry), signal, idleMs: entry.idleMs }, steps);
      return result as T;
    } finally {
      unlink();
    }
  }

  /** The transaction whose work has got `tx`. */
  find(tx: unknown): AdapterTransaction<Tx> | undefined {
    return this.#open.get(tx as object);
  }

  /** Admits a new grant in an open transaction of the guard. The result checks that no savepoint has undone that. */
  async enterWithin(
    open: AdapterTransaction<Tx>,
    grants: VerifiedGrants,
  ): Promise<() => Promise<boolean>> {
    await open.prepare((tx) => this.#admitLate(tx, grants));
    return () => open.prepare((tx) => this.#marks.isRaised(tx, grants[0]));
  }

  /** Admits a grant in a transaction of the application. */
  async admitWithin(within: unknown, grants: VerifiedGrants, entry: EnterOptions): Promise<void> {
    const { name } = this.adapter;
    this.#closing.signal.throwIfAborted();
    if (!this.adapter.adopt || grants[0].isReader) {
      const text = `${name} cannot fence a transaction of yours${grants[0].isReader ? ' for a reader' : ''}: call enter(grant, work)`;
      throw new HoldfastError('unsupported', text);
    }
    const admit = async () => await this.#admitLate(await this.adapter.adopt!(within), grants);
    const patience = {
      waitMs: parseWait(entry),
      signal: entry.signal,
      timeoutError: () => notFencedInTime(name),
    };
    try {
      await waitForTurn(this.verifier.clock, patience, (limit) => abortable(admit(), limit));
    } catch (error) {
      throw adapterError(name, error, 'rejected');
    }
  }

  /** Runs statements of the guard in a transaction of their own. */
  runStatements<T>(
    prepare: (tx: Tx) => Promise<T>,
    { waitMs, limitMs }: { readonly waitMs: number; readonly limitMs: number },
  ): Promise<T> {
    const { signal, unlink } = abortAfter(
      this.verifier.clock,
      limitMs,
      notFencedInTime(this.adapter.name),
      this.#closing.signal,
    );
    return this.#transact({ waitMs, signal }, { prepare }).finally(unlink);
  }

  #sweepStep<T>(prepare: (tx: Tx) => Promise<T>): Promise<T> {
    return this.runStatements(prepare, { waitMs: SWEEP_WAIT_MS, limitMs: SWEEP_STEP_MS_MAX });
  }

  async close(): Promise<void> {
    this.#closing.abort(new HoldfastError('closed', 'the guard has been closed'));
    await this.#sweeping;
  }

  async #admit(tx: Tx, grants: VerifiedGrants, hasWork: boolean): Promise<void> {
    const [grant] = grants;
    await this.#marks.raiseEagerly(
      tx,
      grants,
      hasWork && !grant.isReader ? 'reusable' : fenceAccess(grant),
    );
    if (!hasWork || !grant.isReader) return;
    if (this.adapter.refuseWrites) return void (await this.adapter.refuseWrites(tx));
    const text = `${this.adapter.name} cannot keep a reader from writing: acquire the lock for writing`;
    refuse(grant, new HoldfastError('unsupported', text));
  }

  /** A second transaction for the pin could wait for this one. This one may still roll back, so its pin is not cached. */
  async #admitLate(tx: Tx, grants: VerifiedGrants): Promise<void> {
    const { authority } = grants[0];
    if (authority && authority !== this.#authority) {
      ensureComparable({ authority: await this.#marks.pin(tx, authority) }, grants[0]);
    }
    await this.#marks.raise(tx, grants, 'reusable');
    for (const grant of grants) this.verifier.reportAdmitted(grant);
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
    const { clock } = this.verifier;
    const plan = {
      ...limits,
      clock,
      grants,
      idleMs: Math.ceil(Math.min(this.#idleMs, limits.idleMs ?? Infinity)),
    };
    for (let isPrepared = false; ; ) {
      const transaction = new AdapterTransaction(this.adapter, plan);
      const request = { clock, transaction, waitMs: limits.waitMs, hasLease: grants.length > 0 };
      try {
        return await this.#pool.run(request, async () => {
          const prepared = await transaction.prepare(prepare);
          isPrepared = true;
          await work?.(transaction);
          return prepared;
        });
      } catch (error) {
        if (isPrepared || !HoldfastError.is(error, 'conflict')) throw error;
        if (limits.signal.aborted) throw abortError(limits.signal, 'rejected');
      }
      await sleep(clock, RETRY_MS);
    }
  }

  #sweepIfDue(): void {
    const nowMs = this.verifier.clock.wall();
    const due = this.#forgetting?.dueSweep(nowMs);
    if (!due || this.#sweeping) return;
    // After a failure, the marks stay until the next sweep.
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
}
