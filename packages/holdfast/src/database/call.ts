/** One call of the user, which may take several transactions. It owns the limits and the leases, and ends them in order. */
import { abortable, type LinkedAbort, linkAbort } from '../base/abort.ts';
import type { RunOptions } from '../client/recipes/lockable.ts';
import type { LockGrant } from '../guard/grants/verified-grant.ts';
import { parseDuration } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { RunningWork } from '../model/nesting.ts';
import { TimeLimit } from '../model/time-limit.ts';
import type { Database, OpenTransaction } from './database.ts';
import { Leases } from './leases.ts';
import type { Work } from './transaction.ts';

/** If less than this is left of `wait`, a step makes a single try. Such a short wait could end before any answer. */
const REST_MS_MIN = 25;
/** How often locks are taken again before the work. If new tokens stay too old, the engine has lost its history. */
const RETAKES_MAX = 2;

export class Call {
  readonly options: RunOptions;
  readonly sinceMs: number;
  /** The option `timeLimit`. It counts from the start of the work. */
  readonly limit: TimeLimit | undefined;
  /** Tells the deadlock detection which turns and leases the call holds. */
  readonly running: RunningWork = new RunningWork();
  /** The last transaction in which the user's work has begun. */
  workTransaction: OpenTransaction | undefined;
  /** Whether the user's work has begun. Under `db.follow`, it runs without a `workTransaction`. */
  hasWorked = false;
  readonly #database: Database;
  readonly #waitMs: number | undefined;
  #link: LinkedAbort | undefined;
  #leases: Leases | undefined;

  /** Errors: `invalid-argument`. */
  constructor(database: Database, options: RunOptions = {}) {
    const { wait, timeLimit, signal } = options;
    if (signal !== undefined && typeof signal?.aborted !== 'boolean')
      throw invalidArgument('signal: expected an AbortSignal');
    this.options = options;
    this.sinceMs = database.clock.now();
    // The client's clock follows the fake timers of a test.
    this.limit = TimeLimit.of(database.context?.clock ?? database.clock, timeLimit);
    this.#database = database;
    this.#waitMs = wait === undefined ? undefined : parseDuration(wait, 'wait');
  }

  /** What remains of `wait`. */
  get waitMs(): number | undefined {
    if (!this.#waitMs) return this.#waitMs;
    const leftMs = this.sinceMs + this.#waitMs - this.#database.clock.now();
    return leftMs < REST_MS_MIN ? 0 : Math.ceil(leftMs);
  }

  /** Ends the waits of the call. */
  get signal(): AbortSignal {
    const { closed } = this.#database;
    if (!this.options.signal && !this.limit) return closed;
    this.#link ??= linkAbort(this.options.signal, this.limit?.signal, closed);
    return this.#link.signal;
  }

  /** Runs the body of the call. Then it releases the leases, and at last runs the client's hooks for a commit. */
  async run<T>(body: () => Promise<T>): Promise<T> {
    const endWork = this.#database.beginWork();
    try {
      let result: T;
      try {
        result = await abortable(this.running.run([], body), this.limit?.signal);
      } finally {
        this.end();
        // After the time limit, the work may never settle.
        void this.workTransaction?.joined?.release();
        if (this.#leases) await this.#leases.release(this.options.signal);
      }
      // The hooks of a nested call are no part of the enclosing work.
      const hooks = this.#database.contexts.outside(() => this.workTransaction?.runAfterCommit());
      if (hooks) await hooks;
      if (this.#database.isServerless) await this.#database.waitForSweep();
      return result;
    } catch (error) {
      // An uncaught error would end the process before a closing client has released its locks.
      await this.#database.context?.closing();
      throw error;
    } finally {
      endWork();
    }
  }

  /** Frees the timer and the listeners. `run` does this itself; a joined call, which has no `run`, must call it. */
  end(): void {
    this.limit?.cancel();
    this.running.end();
    this.#link?.unlink();
  }

  /** Runs the user's work in one transaction of the call. */
  work<Tx, T>(open: OpenTransaction, work: Work<Tx, T>): Promise<T> {
    this.workTransaction = open;
    this.hasWorked = true;
    return this.#database.contexts.enter(open, () => open.work(work));
  }

  /** Takes leases, which stay until the call ends, and runs `use` with their grants. */
  async withLeases<T>(
    names: readonly string[],
    use: (grants: readonly LockGrant[]) => Promise<T>,
  ): Promise<T> {
    const leases = new Leases(this.#database, this.running);
    this.#leases = leases;
    for (let retakes = 0; ; retakes++) {
      try {
        const grants = await leases.take(names, this, this.signal);
        return await leases.inHoldSpan(() => use(grants));
      } catch (error) {
        // The first of several leases can be lost during the wait for a later one.
        const isPartLost = names.length > 1 && HoldfastError.is(error, 'grant-lost');
        const needsNewTokens = isPartLost || HoldfastError.is(error, 'too-old');
        if (this.hasWorked || !needsNewTokens || retakes === RETAKES_MAX) throw error;
        await leases.release(this.options.signal);
      }
    }
  }
}
