/** Runs transactions that begin with the admission of a grant. */
import { onAbort } from '../../base/abort.ts';
import type { Clock } from '../../base/clock.ts';
import { abortError, HoldfastError } from '../../model/errors.ts';
import type { TokenRule } from '../fence.ts';
import type { GrantVerifier } from '../grants/grant-verifier.ts';
import type { LockGrant } from '../grants/verified-grant.ts';
import type { Forgetting } from '../marks/forgetting.ts';
import { ensureComparable } from '../marks/mark.ts';
import { awaitWork } from './clients/postgres-js.ts';
import { findServerError } from './errors.ts';
import { call, literal } from './literal.ts';
import {
  type Driver,
  type Foreign,
  type Query,
  runStatements,
  Transaction,
} from './transaction.ts';

export interface Settings {
  readonly idleMs: number;
  readonly isolation: string | undefined;
  readonly forgetting: Forgetting | undefined;
}

export interface Admission {
  /** One grant, for each of its locks. */
  readonly grants: readonly LockGrant[];
  readonly rule: TokenRule | 'fence';
  readonly waitMs: number | undefined;
  /** Ends the wait for the admission, and later prevents the commit. */
  readonly signal: AbortSignal | undefined;
}

/** How long a transaction may wait for a connection, beyond its wait for an earlier holder. */
const CONNECT_MS = 5_000;
/** How long a grant waits for the transaction of an earlier holder, without `wait` and `lock_timeout`. */
export const WAIT_MS = 60_000;
const EXPIRE_EVERY_MS = 60_000;

const CLOSING = [`select ${call('ensure_entered')}`];
const COMMIT_DURABLY = `select pg_catalog.set_config('synchronous_commit', 'on', true)
  where pg_catalog.current_setting('synchronous_commit') = 'off'`;

export class FencedDatabase {
  readonly clock: Clock;
  readonly #driver: Driver;
  readonly #verifier: GrantVerifier;
  readonly #settings: Settings;
  #sweep: Promise<void> | undefined;
  #expiry: Promise<void> | undefined;
  #expireAtMs = -Infinity;
  #isClosed = false;

  constructor(driver: Driver, verifier: GrantVerifier, settings: Settings) {
    this.clock = verifier.clock;
    this.#driver = driver;
    this.#verifier = verifier;
    this.#settings = settings;
  }

  async transact<T>(
    admission: Admission,
    work: (tx: Foreign, query: Query) => T | PromiseLike<T>,
  ): Promise<T> {
    if (this.#isClosed) throw new HoldfastError('closed', 'the guard has been closed');
    const { grants, waitMs = WAIT_MS } = admission;
    ensureWanted(admission);
    let isAdmitted = false;
    const transaction = new Transaction({
      opening: this.#opening(admission),
      closing: CLOSING,
      clock: this.clock,
      idleMs: this.#settings.idleMs,
      openingMsMax: waitMs + CONNECT_MS,
      work: async (tx, query) => {
        isAdmitted = true;
        stopWatching();
        ensureWanted(admission);
        for (const grant of grants) this.#verifier.reportAdmitted(grant);
        const result = await awaitWork(() => work(tx, query));
        // The grant may have been released meanwhile, for example because of a forgotten `await`.
        ensureWanted(admission);
        return result;
      },
    });
    const stopWatching = this.#watchOpening(transaction, admission);
    try {
      const result = await transaction.run(this.#driver);
      this.#forgetUnused();
      return result;
    } catch (error) {
      stopWatching();
      if (!isAdmitted) throw this.#explainRefusal(error, grants);
      // A protected table has refused a write.
      if (findServerError(error)?.state === 'HF002') grants[0]!.onRefuse?.(error as HoldfastError);
      throw error;
    }
  }

  /** Removes expired ids of `once` in the background. After a failure, they stay until the next time. */
  expireIds(): void {
    if (this.#expiry || this.#isClosed || this.clock.now() < this.#expireAtMs) return;
    const expire = (query: Query) => query(`select ${call('expire')}::text as answer`);
    const finish = (isComplete: unknown): void => {
      if (isComplete !== 'false') this.#expireAtMs = this.clock.now() + EXPIRE_EVERY_MS;
      this.#expiry = undefined;
    };
    this.#expiry = runStatements(this.#driver, this.clock, expire).then(finish, finish);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all([this.#sweep, this.#expiry]);
  }

  #opening({ grants, rule, waitMs }: Admission): string[] {
    const { idleMs, isolation } = this.#settings;
    const { token, holder, generation = 0, session, authority, isReader } = grants[0]!;
    const shown = [token, isReader ? 'read' : rule, holder, generation, session, authority];
    return [
      ...(isolation ? [`set transaction isolation level ${isolation}`] : []),
      ...grants.map(
        ({ resource }) => `select ${call('enter', resource, ...shown, waitMs, idleMs)}`,
      ),
      ...(isReader ? ['set transaction read only'] : []),
      ...(rule === 'fence' ? [COMMIT_DURABLY] : []),
    ];
  }

  /** Returns a function that ends the watch. */
  #watchOpening(transaction: Transaction, { grants, signal }: Admission): () => void {
    const { clock } = this;
    const { idleMs } = this.#settings;
    const { ensureHeld } = grants[0]!;
    const unlink =
      signal && onAbort(signal, () => transaction.interrupt(abortError(signal, 'rejected')));
    let cancel: (() => void) | undefined;
    const evictLater = (): void => {
      cancel = clock.wakeAt(clock.now() + idleMs, () => {
        evict().catch((error) => transaction.interrupt(error));
      });
    };
    const evict = async (): Promise<void> => {
      ensureHeld?.();
      const text = evictionSql(transaction.plan.opening, idleMs);
      // If this fails, as for a connection of another role, `wait` ends the wait.
      await runStatements(this.#driver, clock, (query) => query(text)).catch(() => {});
      if (transaction.isOpening) evictLater();
    };
    // A received grant may be older than the holder that it waits for.
    if (ensureHeld && idleMs > 0) evictLater();
    return () => {
      unlink?.();
      cancel?.();
    };
  }

  /** Gives a refusal the words of the other guards, and reports it. */
  #explainRefusal(error: unknown, grants: readonly LockGrant[]): unknown {
    const { state = '', detail } = findServerError(error) ?? {};
    if (!state.startsWith('HF') || !detail) return error;
    const { resource, authority, mark, ...rest } = JSON.parse(detail);
    const grant = grants.find((one) => one.resource === resource) ?? grants[0]!;
    ensureComparable({ authority }, grant);
    return this.#verifier.reportRefused(grant, {
      ...rest,
      token: mark,
      isFloor: state === 'HF008',
    });
  }

  /** Runs in the background. After a failure, the marks stay until the next sweep. */
  #forgetUnused(): void {
    const { forgetting } = this.#settings;
    if (!forgetting || this.#sweep || this.#isClosed) return;
    const nowMs = this.clock.wall();
    const due = forgetting.dueSweep(nowMs);
    if (!due) return;
    const text = `select ${call('forget', nowMs - due.beforeMs, due.tokenMax)}::text as answer`;
    const finish = (isComplete: unknown): void => {
      if (isComplete !== 'false') forgetting.finishSweep(nowMs);
      this.#sweep = undefined;
    };
    this.#sweep = runStatements(this.#driver, this.clock, (query) => query(text)).then(
      finish,
      finish,
    );
  }
}

function ensureWanted({ grants, signal }: Admission): void {
  grants[0]!.ensureHeld?.();
  if (signal?.aborted) throw abortError(signal, 'rejected');
}

/**
 * Ends the connection that blocks these statements, if its process is paused within a statement. PostgreSQL does not
 * count that as idle. It is common with postgres.js, which sends a statement and its parameters in two steps.
 */
function evictionSql(statements: readonly string[], idleMs: number): string {
  // The view shows only the beginning of a long text.
  const starts = statements
    .filter((one) => one.includes('.enter('))
    .map((one) => one.slice(0, 800));
  return `select pg_catalog.pg_terminate_backend(holder.pid)
    from pg_catalog.pg_stat_activity waiter, pg_catalog.pg_stat_activity holder, pg_catalog.unnest(${literal(starts)}) start
    where waiter.wait_event_type = 'Lock' and pg_catalog.strpos(waiter.query, start) > 0
      and holder.pid = any (pg_catalog.pg_blocking_pids(waiter.pid))
      and holder.state = 'active' and holder.wait_event_type = 'Client'
      and holder.state_change <= pg_catalog.now() - interval '${idleMs} ms'`;
}
