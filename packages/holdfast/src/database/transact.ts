/**
 * Runs a call's transaction, and retries it when that's safe. This is the only retry loop for transactions, and `retry.ts` makes
 * its decisions.
 */
import { backoff } from '../base/backoff.ts';
import { systemRandom } from '../base/node/system.ts';
import { Call } from './call.ts';
import type { Database } from './database.ts';
import type { Limits } from './dialect.ts';
import { decideRetry, initialRetryState, type RetryPolicy } from './retry.ts';
import { type Body, type Request, Round } from './round.ts';
import { type Result, unwrap, WAIT_MS } from './transaction.ts';

/** The results that `transact` returns. It turns all others into a retry or an error. */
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
    hasTimeout: !call.wait.isDefault,
    recovery: row,
  };
  let state = initialRetryState(policy, clock.now());
  const guardedBody: Body<T> = (open) => {
    if (state.mayHaveCommitted) row?.onUncertainRetry?.();
    if (state.finalError) throw state.finalError;
    return body(open);
  };
  let round: Round | undefined;
  try {
    for (let retries = 0; ; retries++) {
      // A call that's fenced by a row may have no time limit, but each round lasts at most a minute
      // before the call starts over.
      if (row && !round) call.wait.restart(Math.min(state.untilMs - clock.now(), WAIT_MS));
      round ??= new Round(call, request);
      const result = await round.attempt(guardedBody, state.stalls);
      if (result.kind === 'committed' || result.kind === 'lock-busy') return result;
      if (
        result.kind === 'row-mismatch' &&
        (await row!.onMismatch?.(state.mayHaveCommitted)) !== 'retry'
      )
        return result;

      const decision = decideRetry(policy, state, round.describe(result));
      if (decision.action === 'fail') {
        if (decision.isLost) row!.onLoss?.(decision.error);
        round.failWaiters(decision.error);
        throw decision.error;
      }
      state = decision.state;
      if (decision.action === 'start-over') {
        round.end();
        round = undefined;
        if (request.leases) await call.leases.release(call.options.signal);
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
