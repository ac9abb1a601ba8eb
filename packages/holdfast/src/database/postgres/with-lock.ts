/** `withLock` on PostgreSQL. It holds a name with the transaction itself or with a lease, or joins an open transaction. */
import type { Client } from '../../client/client.ts';
import type { Grant } from '../../client/grant.ts';
import type { RunOptions } from '../../client/recipes/lockable.ts';
import type { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import { type GuardOptions, matchesLock } from '../../guard/grants/guard-options.ts';
import { checkWork, chooseLock } from '../../guard/guard.ts';
import { parseDuration } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import { TimeLimit } from '../../model/time-limit.ts';
import {
  afterWorkHasBegun,
  findOuter,
  type JoinedCalls,
  type WorkContext,
} from '../joined-calls.ts';
import type { FencedDatabase } from './fenced-database.ts';
import type { GuardedTransaction } from './guarded-transaction.ts';
import { joinLocks } from './joined-locks.ts';
import type { TransactionLocks } from './transaction-locks.ts';

export interface PostgresLockOptions<Tx> extends Omit<RunOptions, 'within'> {
  /**
   * The `tx` of an enclosing `withLock` or `enter`. The work then runs in that transaction, which keeps this lock until
   * it ends, and cannot commit if the work fails. `wait` is then 10 s by default. For a grant, see `Lock.acquire`.
   */
  readonly within?: Tx | Grant | undefined;
}

type Names = string | readonly string[];
type Options = PostgresLockOptions<unknown>;
type Work<Tx, T> = (tx: Tx, context: WorkContext) => T | PromiseLike<T>;
type Step<T> = (open: GuardedTransaction) => Promise<T>;

export interface LockerParts {
  readonly options: GuardOptions;
  readonly database: FencedDatabase;
  readonly verifier: GrantVerifier;
  /** There are no transaction locks if `hf` is not a full client, as with Kubernetes Leases. */
  readonly transactionLocks: TransactionLocks | undefined;
  readonly isReadCommitted: boolean;
  enter<T>(grant: Grant, step: Step<T>, options: Pick<Options, 'wait' | 'signal'>): Promise<T>;
}

const OPTIONS = {
  wait: true,
  signal: true,
  timeLimit: true,
  ttl: true,
  within: true,
  guards: true,
  onWait: 'function',
} as const;

export class Locker {
  readonly #parts: LockerParts;
  readonly #joined = new WeakMap<GuardedTransaction, JoinedCalls>();

  constructor(parts: LockerParts) {
    this.#parts = parts;
  }

  async withLock<Tx, T>(names: Names, work: Work<Tx, T>, options: Options = {}): Promise<T> {
    // `chooseLock` is called only to check the arguments, which calls without a lease need too.
    chooseLock(this.#parts.options, names);
    checkWork(work);
    checkOptions(options, OPTIONS);
    const outer = this.#findOuter(options.within);
    let hasBegun = false;
    let workError: unknown;
    const step = async (open: GuardedTransaction): Promise<T> => {
      hasBegun = true;
      if (!outer && options.timeLimit === undefined)
        open.onLongSilence = () => this.#warnOfSilence(open);
      try {
        return await open.work((tx: Tx) => work(tx, contextOf(open)));
      } catch (error) {
        if (error !== open.stopReason) workError = error;
        throw error;
      }
    };
    try {
      return await (outer
        ? this.#join(outer, options).run(names, () => step(outer), options)
        : this.#run(names, step, options));
    } catch (error) {
      throw hasBegun && error !== workError ? afterWorkHasBegun(error) : error;
    }
  }

  #run<T>(names: Names, step: Step<T>, options: Options): Promise<T> {
    const { transactionLocks, database } = this.#parts;
    const { wait, signal, timeLimit, within, guards, onWait } = options;
    const needsLease = (within ?? guards ?? onWait) !== undefined;
    if (needsLease || !this.#canHoldInTransaction(names))
      return this.#underLease(names, step, options);
    return transactionLocks!.run({
      name: names,
      waitMs: wait === undefined ? undefined : parseDuration(wait, 'wait'),
      signal,
      limit: TimeLimit.of(database.clock, timeLimit),
      work: (open) => {
        this.#parts.verifier.reportHeld(open.names[0]!);
        return step(open);
      },
      underLease: (waitMs, onLoss) => {
        const endTurnWith = (open: GuardedTransaction) => {
          open.onEnd(() => open.stopReason !== undefined && onLoss());
          return step(open);
        };
        return this.#underLease(names, endTurnWith, { ...options, wait: waitMs });
      },
    });
  }

  #underLease<T>(names: Names, step: Step<T>, options: Options): Promise<T> {
    const use = (grant: Grant, begin: () => void): Promise<T> => {
      const start: Step<T> = (open) => {
        begin();
        return step(open);
      };
      return this.#parts.enter(grant, start, { wait: options.wait, signal: grant.signal });
    };
    return chooseLock(this.#parts.options, names).use(use, options as RunOptions);
  }

  #canHoldInTransaction(names: Names): names is string {
    const { transactionLocks, isReadCommitted, options } = this.#parts;
    const { lock: pattern, seal, hf } = options;
    if (!transactionLocks || !isReadCommitted || typeof names !== 'string' || seal?.required)
      return false;
    // With a closed client or the wrong lock, the call takes the path of a lease, which reports these errors.
    const { namespace, closing } = (hf as Client).context;
    return !closing() && (pattern === undefined || matchesLock(pattern, namespace + names));
  }

  /**
   * Warns of work that sends no statements. The guard cannot end it, because it may await a slow service and not be
   * deadlocked.
   */
  #warnOfSilence({ names }: GuardedTransaction): void {
    const { options, database } = this.#parts;
    const name = names.join('", "');
    const text = `the work of "${name}" has sent no statement for a long time, and keeps its lock. Does it query the pool in place of tx, or nest a call without { within: tx }? If it may hang, give it a timeLimit`;
    (options.hf as Partial<Client>).context?.log('warn', text, {
      name,
      waitedMs: database.settings.idleMs,
    });
  }

  #findOuter(within: unknown): GuardedTransaction | undefined {
    const outer = findOuter(within, this.#parts.database);
    if (!outer || this.#parts.isReadCommitted) return outer;
    throw invalidArgument(
      'within: above "read committed", the transaction would not see what the last holder of a second lock has written. Take all locks at once: withLock([a, b], work)',
    );
  }

  #join(outer: GuardedTransaction, options: Options): JoinedCalls {
    if ((options.guards ?? options.onWait) !== undefined) {
      throw invalidArgument(
        'guards and onWait do not apply within a transaction: pass them to the outer call',
      );
    }
    const { database, verifier, transactionLocks } = this.#parts;
    const joined =
      this.#joined.get(outer) ??
      joinLocks(outer, {
        database,
        verifier,
        namespace: (this.#parts.options.hf as Partial<Client>).context?.namespace ?? '',
        lock: (name) => chooseLock(this.#parts.options, name),
        holdInTransaction: async (name, waitMs) =>
          this.#canHoldInTransaction(name) && (await transactionLocks!.join(outer, name, waitMs)),
      });
    this.#joined.set(outer, joined);
    return joined;
  }
}

/** The signal is made on demand, because most work does not read it. */
function contextOf(open: GuardedTransaction): WorkContext {
  return {
    get signal() {
      return open.signal;
    },
  };
}
