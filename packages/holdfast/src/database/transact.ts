/**
 * Runs a call's transaction, and retries it when that's safe. This is the only retry loop for transactions, and `retry.ts` makes
 * its decisions.
 */
import { backoff } from '../base/backoff.ts';
import { systemRandom } from '../base/node/system.ts';
import { clampWait } from '../guard/contract.ts';
import type { LockGrant } from '../guard/grants/verified-grant.ts';
import type { Commit } from '../jobs/host.ts';
import { waitError } from '../jobs/limits.ts';
import { HoldfastError } from '../model/errors.ts';
import { Call } from './call.ts';
import type { Database, OpenTransaction } from './database.ts';
import type { Limits } from './dialect.ts';
import type { RetryTransactionOption } from './options.ts';
import type { ConnectionDeadline } from './pool/connection-deadline.ts';
import {
  decideRetry,
  type FailedAttempt,
  initialRetryState,
  type Recovery,
  type RetryPolicy,
  type Stage,
} from './retry.ts';
import { type Plan, type Result, unwrap, WAIT_MS } from './transaction.ts';
import type { Turn, TurnRequest } from './turns.ts';

/** A request has at most one of `hold`, `leases`, and `verifyGrants`. */
export interface Request
  extends RetryTransactionOption,
    Partial<Pick<Plan, 'hold' | 'rule' | 'idleMs' | 'isInternal'>> {
  /** The sorted names of the leases to take. The call keeps them until it ends. */
  readonly leases?: readonly string[] | undefined;
  /** Returns grants that the caller got elsewhere, and that other calls in this process may be using too. */
  readonly verifyGrants?: (() => Promise<readonly LockGrant[]>) | undefined;
  /** The row that the transaction changes first, and that keeps it from committing twice. */
  readonly row?: Recovery & Pick<Commit, 'name' | 'tag' | 'opening' | 'onMismatch' | 'onLoss'>;
  /** A short transaction without a callback may take the connection that the others leave free. */
  readonly skipsQueue?: boolean;
}

export type Body<T> = (open: OpenTransaction) => Promise<T>;

/** The results that `transact` leaves to its caller. It throws errors, and deals with the other obstacles itself. */
export type Outcome<T> = Extract<Result<T>, { kind: 'committed' | 'lock-busy' | 'row-mismatch' }>;

export async function transact<T>(
  call: Call,
  request: Request,
  body: Body<T>,
): Promise<Outcome<T>> {
  const { clock, options } = call.database;
  const { row } = request;
  const policy: RetryPolicy = {
    mayRerunCallback: request.retryTransaction ?? options.retryTransaction ?? false,
    leaseCount: request.leases?.length ?? 0,
    hasGivenGrant: request.verifyGrants !== undefined,
    recovery: row,
  };
  let state = initialRetryState(policy, clock.now());
  const guardedBody: Body<T> = (open) => {
    if (state.finalError) throw state.finalError;
    return body(open);
  };
  let round: Round | undefined;
  try {
    for (let retries = 0; ; retries++) {
      // A call with a row can wait forever, but it starts over once a minute.
      if (row && !round) call.waitMs = Math.min(state.untilMs - clock.now(), WAIT_MS);
      round ??= new Round(call, request);
      const result = await round.attempt(guardedBody);
      if (result.kind === 'committed' || result.kind === 'lock-busy') return result;
      if (result.kind === 'row-mismatch' && (await row!.onMismatch?.()) !== 'retry') return result;

      const decision = decideRetry(policy, state, round.describe(result));
      if (decision.action === 'fail') {
        if (decision.isLost) row!.onLoss?.(decision.error);
        throw decision.error;
      }
      state = decision.state;
      if (decision.action === 'start-over') {
        round.end();
        round = undefined;
        if (request.leases) void call.leases.release();
      }
      if (decision.backoffMsMax > 0) await pause(call, retries, decision.backoffMsMax);
    }
  } finally {
    round?.end();
  }
}

/** Runs a transaction that has only Holdfast's own statements, and isn't part of a call by the user. */
export async function transactInternally<T>(
  database: Database,
  request: Request & Limits,
  body: Body<T>,
): Promise<T> {
  const call = new Call(database, { waitTimeout: request.waitMs, signal: request.signal });
  try {
    return unwrap(await transact(call, { ...request, isInternal: true }, body));
  } finally {
    call.end();
  }
}

/** If the call's signal cuts the backoff short, the next attempt reports that. */
function pause({ database, signal }: Call, retries: number, msMax: number): Promise<void> {
  const time = { clock: database.clock, random: systemRandom };
  return backoff(time, retries, msMax, signal).catch(() => {});
}

/** What a round has acquired. */
interface Locks {
  readonly grants: readonly LockGrant[];
  /** What was left of the call's timeout at that point, and when the round is over. */
  readonly waitMs: number | undefined;
  readonly untilMs: number;
}

/** The attempts that a call makes with the same leases and the same place in line. */
class Round {
  readonly #call: Call;
  readonly #request: Request;
  readonly #turns: Turn[] = [];
  #locks: Locks | undefined;
  /** Set if the call took the leases itself, so that it can give them up when the pool keeps it waiting. */
  #deadline: ConnectionDeadline | undefined;
  /** The latest attempt. */
  #stage: Stage = 'acquiring';
  #transaction: OpenTransaction | undefined;
  /** True if the latest attempt had its connection, but gave it back to leave the pool a spare. */
  #isRequeued = false;

  constructor(call: Call, request: Request) {
    this.#call = call;
    this.#request = request;
  }

  /** Never rejects. */
  async attempt<T>(body: Body<T>): Promise<Result<T>> {
    try {
      this.#locks ??= await this.#acquire();
    } catch (error) {
      return { kind: 'error', error };
    }
    if (this.#deadline?.isMissed) return { kind: 'no-connection' };
    const locks = this.#locks;
    const result = await this.#call.inHoldSpan(() => this.#run(locks, body));
    this.#isRequeued = result.kind === 'no-spare-connection';
    return result;
  }

  describe(failure: FailedAttempt['failure']): FailedAttempt {
    const transaction = this.#transaction;
    const nowMs = this.#call.database.clock.now();
    return {
      failure,
      stage: transaction?.hasStartedCallback ? 'callback' : this.#stage,
      isCallbackError: failure.kind === 'error' && !!transaction?.isCallbackError(failure.error),
      wasCommitting: transaction?.phase === 'committing',
      isCancelled: this.#call.options.signal?.aborted ?? false,
      isLastChance: this.#locks?.waitMs === 0,
      leftMs: (this.#locks?.untilMs ?? nowMs) - nowMs,
      nowMs,
    };
  }

  end(): void {
    this.#deadline?.end();
    this.#endTurns();
  }

  #endTurns(): void {
    for (const turn of this.#turns.splice(0)) turn.end();
  }

  async #acquire(): Promise<Locks> {
    const call = this.#call;
    const { leases, verifyGrants } = this.#request;
    const { grants, deadline } = leases?.length
      ? await call.leases.take(leases)
      : { grants: (await verifyGrants?.()) ?? [], deadline: undefined };
    this.#deadline = deadline;
    const preparing = this.#prepare(grants);
    await (deadline ? deadline.race(preparing) : preparing);
    const { waitMs } = call;
    const untilMs = call.database.clock.now() + clampWait(waitMs ?? WAIT_MS);
    return { grants, waitMs, untilMs };
  }

  /** Calls that share a row or a grant wait for each other in memory, because in the database each would use a connection. */
  async #prepare(grants: readonly LockGrant[]): Promise<void> {
    const { database, waitMs, signal } = this.#call;
    const { row, verifyGrants } = this.#request;
    if (row?.tag) {
      const { tag, name } = row;
      await this.#takeTurn({
        key: `row ${tag}`,
        name,
        waitMs,
        timeoutError: () => waitError(name),
      });
    }
    const [grant] = grants;
    if (!grant) return;
    if (verifyGrants && !grant.isReader)
      await this.#takeTurn(turnOfGrant(grant, this.#call.waitMs));
    await database.dialect.pinBackendId?.(grants, { waitMs: this.#call.waitMs, signal });
  }

  #takeTurn(request: TurnRequest): Promise<void> {
    const { database, signal, isDefaultWait, running } = this.#call;
    const turn = database.turns.take({ ...request, signal, isDefaultWait }, running);
    this.#turns.push(turn);
    return turn.ready;
  }

  async #run<T>(locks: Locks, body: Body<T>): Promise<Result<T>> {
    const { database, isDefaultWait } = this.#call;
    const { pool, verifier } = database;
    const { isInternal, skipsQueue } = this.#request;
    const { grants } = locks;
    const transaction = this.#createTransaction(locks);
    const slot = await database.waitForSlot(transaction, {
      skipsQueue,
      deadline: this.#deadline,
      isDefaultWait,
      isRequeued: this.#isRequeued,
    });
    const result = await transaction.run(async () => {
      if (slot && !isInternal && !(await pool.mayStartCallback(slot)))
        return transaction.decline('no-spare-connection');
      transaction.ensureUsable();
      this.#stage = 'fenced';
      database.register(transaction);
      // A callback that hangs after its transaction has ended must not hold up other calls.
      transaction.onAborted(() => this.#endTurns());
      for (const grant of grants) verifier.reportAccepted(grant);
      return await body(transaction);
    }, [pool.key]);
    if (result.kind === 'committed' && grants.length > 0) database.sweepIfDue();
    return result as Result<T>;
  }

  #createTransaction({ grants, waitMs, untilMs }: Locks): OpenTransaction {
    const { database, options, limit } = this.#call;
    const { hold, rule, idleMs, isInternal, row } = this.#request;
    // Each attempt gets the rest of the timeout. `undefined` and 0 stay as they are.
    const leftMs = waitMs ? untilMs - database.clock.now() : waitMs;
    const plan = { grants, hold, rule, idleMs, isInternal, opening: row?.opening };
    const transaction = database.createTransaction(plan, leftMs);
    this.#transaction = transaction;
    this.#stage = 'connecting';
    transaction.onConnected(() => {
      this.#stage = 'opening';
    });
    this.#deadline?.watch(transaction);
    transaction.abortOnLoss(grants);
    transaction.abortOn(limit?.signal);
    transaction.stopOn(options.within?.signal);
    // A row may never get a newer holder to evict this transaction, so a callback that hangs can't be allowed to keep it open.
    if (row) transaction.abortOn(options.signal);
    else transaction.stopOn(options.signal);
    return transaction;
  }
}

function turnOfGrant(grant: LockGrant, waitMs: number | undefined): TurnRequest {
  const { token, resource, lockName: name } = grant;
  const text = `Timed out waiting for another transaction that uses the same grant for "${name}".`;
  return {
    key: `${token} ${resource}`,
    name,
    waitMs: waitMs === undefined ? undefined : clampWait(waitMs),
    timeoutError: () => new HoldfastError('deadline-exceeded', text),
  };
}
