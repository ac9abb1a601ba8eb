/**
 * Runs the transactions of the user's work, and admits grants in them. Many clients offer a transaction only inside a
 * callback, so the driver calls back with `lend`, and waits there until the work has ended:
 *
 *     FencedDatabase      GuardedTransaction      Transaction            driver
 *       │ ── run ───────────▶ │ ── run ────────────▶ │ ── transact ───────▶ │ begin; raise the mark or take the name
 *       │ ◀────────── work ── │ ◀───── connection ── │ ◀─────────── lend ── │
 *     the user's work         │                      │ ◀─ checkStatement ── │ each statement of the work
 *       │ ── result ────────▶ │ ── result ─────────▶ │ ── lend resolves ──▶ │ commit
 *       │ ◀──────── result ── │ ◀───────── result ── │ ◀────── committed ── │
 */

import { inspect } from 'node:util';
import type { Clock } from '../../base/clock.ts';
import type { TokenRule } from '../../guard/fence.ts';
import type { GrantVerifier } from '../../guard/grants/grant-verifier.ts';
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import type { Forgetting } from '../../guard/marks/forgetting.ts';
import { ensureComparable } from '../../guard/marks/mark.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import { isTestAuthority } from '../../test-authority.ts';
import { PoolShare } from '../pool-share.ts';
import { Turns } from '../turns.ts';
import { databaseError, findServerError } from './errors.ts';
import { GuardedTransaction } from './guarded-transaction.ts';
import { call } from './literal.ts';
import { type Driver, type Query, runStatements } from './transaction.ts';

export interface TransactionSettings {
  readonly idleMs: number;
  readonly isolation: string | undefined;
  readonly forgetting: Forgetting | undefined;
  readonly poolSize: number;
}

export interface Admission {
  /** The verified grant, with one entry for each of its locks. */
  readonly grants: readonly LockGrant[];
  readonly rule: TokenRule | 'fence';
  readonly waitMs: number | undefined;
  /** How long an earlier holder gets to commit, in place of `GRACE_MS`. */
  readonly graceMs?: number | undefined;
  /** Ends the wait for the admission, and later stops the work. */
  readonly signal: AbortSignal | undefined;
}

export interface Opening {
  /** The names, with their namespace, that `statements` take exclusively. */
  readonly names: readonly string[];
  readonly statements: readonly string[];
  readonly hasLease: boolean;
  /** The idle limit that `statements` set, if it is not that of the guard. */
  readonly idleMs?: number;
  readonly waitMs: number | undefined;
}

/** How long a transaction may wait for a connection, beyond its wait for an earlier holder. */
const CONNECT_MS = 5_000;
/** How long a grant waits for the transaction of an earlier holder, if neither `wait` nor `lock_timeout` is set. */
const WAIT_MS = 60_000;
/** An earlier holder gets this long to commit, or half of a shorter `wait`, before a newer one ends its backend. */
const GRACE_MS = 1_000;

const COMMIT_DURABLY = `select pg_catalog.set_config('synchronous_commit', 'on', true)
  where pg_catalog.current_setting('synchronous_commit') = 'off'`;

export class FencedDatabase {
  readonly clock: Clock;
  readonly settings: TransactionSettings;
  readonly #driver: Driver;
  readonly #verifier: GrantVerifier;
  readonly #pool: PoolShare;
  /** Queues the transactions of one grant in memory. In the database, each would occupy a connection while it waits. */
  readonly #turns: Turns;
  readonly #open = new WeakMap<object, GuardedTransaction>();
  #sweep: Promise<void> | undefined;
  #isClosed = false;

  constructor(driver: Driver, verifier: GrantVerifier, settings: TransactionSettings) {
    this.clock = verifier.clock;
    this.settings = settings;
    this.#driver = driver;
    this.#verifier = verifier;
    this.#pool = PoolShare.of(driver.pool, settings.poolSize);
    this.#turns = new Turns(this.clock);
  }

  /** The transaction whose work has got `tx`. */
  find(tx: unknown): GuardedTransaction | undefined {
    return this.#open.get(tx as object);
  }

  /** Runs `work` in a transaction that begins with the admission of a grant. */
  async enter<T>(admission: Admission, work: (open: GuardedTransaction) => Promise<T>): Promise<T> {
    const { grants, waitMs, signal } = admission;
    const { resource, token, lockName: name, isReader } = grants[0]!;
    if (isReader) return await this.#enter(admission, work);
    const timeoutError = () =>
      new HoldfastError(
        'deadline-exceeded',
        `"${name}": another transaction of this grant has not ended in time`,
      );
    const request = { key: `${token} ${resource}`, name, waitMs, signal, timeoutError };
    return await this.#turns.run(request, (endTurn) => this.#enter(admission, work, endTurn));
  }

  /** Admits a grant in an open transaction of the guard, which then ends with that grant. */
  async enterWithin(open: GuardedTransaction, admission: Admission): Promise<void> {
    open.endWithGrant(admission.grants[0]!);
    await this.#admit(admission, (grant) =>
      open.query(this.#admissionSql(grant, admission, 'enter')),
    );
  }

  /** Admits a grant in a transaction of the application. The SQL function `admit` also makes sure that there is one. */
  admitWithin(admission: Admission, send: (text: string) => unknown): Promise<void> {
    return this.#admit(admission, async (grant) => {
      // Only the database joins the two parts of this proof. So a query that was built but never run does not pass.
      const proof = `pg_catalog.concat('admitted', ${grant.token}) as proof`;
      const result = await send(`${this.#admissionSql(grant, admission, 'admit')}, ${proof}`);
      if (inspect(result, { depth: 4 }).includes(`admitted${grant.token}`)) return;
      throw invalidArgument('within: the function must run the statement, and return its rows');
    });
  }

  /**
   * Runs `work` in a new transaction. `watch` is called before the wait for a connection, to attach the signals that
   * stop the transaction.
   */
  async transact<T>(
    { names, statements, hasLease, waitMs = WAIT_MS, idleMs = this.settings.idleMs }: Opening,
    watch: (open: GuardedTransaction) => void,
    work: (open: GuardedTransaction) => Promise<T>,
  ): Promise<T> {
    if (this.#isClosed) throw new HoldfastError('closed', 'the guard has been closed');
    const { clock } = this;
    const { isolation } = this.settings;
    const opening = isolation
      ? [`set transaction isolation level ${isolation}`, ...statements]
      : statements;
    const openingMsMax = waitMs + CONNECT_MS;
    const transaction = new GuardedTransaction(this.#driver, names, {
      opening,
      clock,
      idleMs,
      openingMsMax,
    });
    watch(transaction);
    return await this.#pool.run({ clock, transaction, waitMs, hasLease }, () => {
      this.#open.set(transaction.tx, transaction);
      return work(transaction);
    });
  }

  /** Runs statements of the guard in a transaction of their own. */
  query(text: string): ReturnType<Query> {
    return runStatements(this.#driver, this.clock, (query) => query(text));
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#sweep;
  }

  async #admit({ grants }: Admission, send: (grant: LockGrant) => Promise<unknown>): Promise<void> {
    try {
      grants[0]!.ensureHeld?.();
      for (const grant of grants) await send(grant);
    } catch (error) {
      throw this.#explainRefusal(databaseError(error), grants);
    }
    for (const grant of grants) this.#verifier.reportAdmitted(grant);
  }

  async #enter<T>(
    admission: Admission,
    work: (open: GuardedTransaction) => Promise<T>,
    onEnd?: () => void,
  ): Promise<T> {
    const { grants, rule, waitMs, signal } = admission;
    const { isReader, ensureHeld, onRefuse } = grants[0]!;
    const statements = [
      ...(rule === 'fence' ? [COMMIT_DURABLY] : []),
      ...grants.map((grant) => this.#admissionSql(grant, admission, 'enter')),
      ...(isReader ? ['set transaction read only'] : []),
    ];
    // Only exclusive locks are listed, because readers and the holders of permits share their name with other holders.
    const names = grants
      .filter(({ resource, lockName }) => resource === lockName)
      .map(({ lockName }) => lockName);
    const watch = (open: GuardedTransaction): void => {
      if (onEnd) open.onEnd(onEnd);
      open.endWithGrant(grants[0]!);
      open.stopWith(signal);
    };
    ensureHeld?.();
    let isAdmitted = false;
    try {
      const result = await this.transact(
        { names, statements, waitMs, hasLease: true },
        watch,
        (open) => {
          isAdmitted = true;
          for (const grant of grants) this.#verifier.reportAdmitted(grant);
          return work(open);
        },
      );
      this.#forgetUnused();
      return result;
    } catch (error) {
      if (!isAdmitted) throw this.#explainRefusal(error, grants);
      // A protected table has refused a write.
      if (findServerError(error)?.state === 'HF002') onRefuse?.(error as HoldfastError);
      throw error;
    }
  }

  #admissionSql(
    grant: LockGrant,
    { rule, waitMs, graceMs: graceMsMax = GRACE_MS }: Admission,
    sqlFunction: 'enter' | 'admit',
  ): string {
    const { token, holder, generation = 0, session, authority, isReader = false } = grant;
    const isTest = isTestAuthority(authority);
    const namespace = isTest ? `~${authority}/` : (grant.namespace ?? '');
    const resource = isTest ? `.holdfast/test//${namespace}${grant.resource}` : grant.resource;
    const graceMs = Math.ceil(Math.min(graceMsMax, (waitMs ?? WAIT_MS) / 2));
    const makeWay = call('make_way', resource, token, generation, authority, isReader, graceMs);
    const isWriter = !isReader && rule !== 'fence';
    const before = isTest
      ? [makeWay, call('begin_test', resource, grant.resource, isWriter, waitMs ?? WAIT_MS)]
      : [makeWay];
    const { isPermanent = false } = grant;
    const shown = [
      resource,
      token,
      isReader ? 'read' : rule,
      holder,
      generation,
      session,
      authority,
    ];
    const limits = [waitMs && waitMs - graceMs];
    if (sqlFunction === 'enter') limits.push(this.settings.idleMs);
    return `select ${before.join(', ')}, ${call(sqlFunction, ...shown, namespace, isPermanent, ...limits)}::text as answer`;
  }

  /** Converts a refusal by the SQL functions into the error that all guards use, and reports it. */
  #explainRefusal(error: unknown, grants: readonly LockGrant[]): unknown {
    const { state = '', detail } = findServerError(error) ?? {};
    if (!state.startsWith('HF') || !detail) return error;
    const { resource, authority, mark, ...rest } = JSON.parse(detail);
    const grant = grants.find((one) => one.resource === resource) ?? grants[0]!;
    ensureComparable({ authority }, grant);
    if (mark !== undefined) {
      return this.#verifier.reportRefused(grant, {
        ...rest,
        token: mark,
        isFloor: state === 'HF008',
      });
    }
    // The engine in this database does not list the grant as a holder.
    grant.onRefuse?.(error as HoldfastError);
    return error;
  }

  /** Forgets unused marks in the background. After a failure, they stay until the next sweep. */
  #forgetUnused(): void {
    const { forgetting } = this.settings;
    if (!forgetting || this.#sweep || this.#isClosed) return;
    const nowMs = this.clock.wall();
    const due = forgetting.dueSweep(nowMs);
    if (!due) return;
    const text = `select ${call('forget', nowMs - due.beforeMs, due.tokenMax)}::text as answer`;
    const finish = (isComplete: unknown): void => {
      if (isComplete !== 'false') forgetting.finishSweep(nowMs);
      this.#sweep = undefined;
    };
    this.#sweep = this.query(text).then(finish, finish);
  }
}
