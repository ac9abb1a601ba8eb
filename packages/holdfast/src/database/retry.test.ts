/** Tests the rules that decide whether a failed transaction is retried. */

import { describe, expect, test } from 'vitest';
import { type ErrorCode, HoldfastError, type Outcome } from '../model/errors.ts';
import {
  type Decision,
  decideRetry,
  type FailedAttempt,
  initialRetryState,
  type RetryPolicy,
} from './retry.ts';

const PLAIN: RetryPolicy = {
  mayRerunCallback: false,
  leaseCount: 1,
  hasGivenGrant: false,
  hasTimeout: false,
  recovery: undefined,
};
const WITH_ROW: RetryPolicy = { ...PLAIN, mayRerunCallback: true, recovery: { waitMs: 60_000 } };

function failWith(code: ErrorCode, outcome: Outcome = 'rejected'): Pick<FailedAttempt, 'failure'> {
  return { failure: { kind: 'error', error: new HoldfastError(code, code, { outcome }) } };
}

/** Feeds the attempts to `decideRetry` one after another, and returns its decisions. */
function decide(policy: RetryPolicy, ...attempts: Partial<FailedAttempt>[]): Decision[] {
  let state = initialRetryState(policy, 0);
  return attempts.map((attempt) => {
    const decision = decideRetry(policy, state, {
      ...failWith('unavailable'),
      stage: 'opening',
      isCallbackError: false,
      wasCommitting: false,
      isCancelled: false,
      isLastChance: false,
      leftMs: 1_000,
      nowMs: 0,
      ...attempt,
    });
    if (decision.action !== 'fail') state = decision.state;
    return decision;
  });
}

const actionsOf = (decisions: Decision[]) => decisions.map(({ action }) => action);

describe('any transaction', () => {
  test('retries a conflict until its timeout, without releasing its locks', () => {
    const conflict = failWith('conflict');
    expect(decide(PLAIN, conflict, { ...conflict, leftMs: 0 })).toMatchObject([
      { action: 'retry' },
      { action: 'fail', error: { code: 'deadline-exceeded' } },
    ]);
  });

  test('reruns the callback after a conflict only if the caller allows it', () => {
    const attempt = { ...failWith('conflict'), stage: 'callback' } as const;
    expect(actionsOf(decide(PLAIN, attempt))).toEqual(['fail']);
    expect(actionsOf(decide({ ...PLAIN, mayRerunCallback: true }, attempt))).toEqual(['retry']);
  });

  test('stops rerunning the callback as soon as its timeout expires', () => {
    const attempt = { ...failWith('conflict'), stage: 'callback' } as const;
    const policy = { ...PLAIN, mayRerunCallback: true };
    expect(decide(policy, { ...attempt, leftMs: 1 }, { ...attempt, leftMs: 0 })).toMatchObject([
      { action: 'retry' },
      { action: 'fail', error: { code: 'conflict' } },
    ]);
  });

  test("never retries the callback's own error", () => {
    const attempt = { ...failWith('conflict'), stage: 'callback', isCallbackError: true } as const;
    expect(actionsOf(decide(WITH_ROW, attempt))).toEqual(['fail']);
  });

  test("releases its leases before retrying if it's too slow to begin", () => {
    const stalled = { failure: { kind: 'stalled' } } as const;
    expect(actionsOf(decide(PLAIN, stalled))).toEqual(['start-over']);
    expect(actionsOf(decide({ ...PLAIN, leaseCount: 0 }, stalled))).toEqual(['retry']);
  });

  test("fails after it's too slow to begin twelve times, unless the caller set a timeout", () => {
    const stalls = Array.from({ length: 12 }, () => ({ failure: { kind: 'stalled' } }) as const);
    expect(actionsOf(decide(PLAIN, ...stalls)).slice(-2)).toEqual(['start-over', 'fail']);
    expect(actionsOf(decide({ ...PLAIN, hasTimeout: true }, ...stalls))).not.toContain('fail');
  });

  test('reacquires its leases up to twice when their tokens are too old', () => {
    const old = failWith('token-too-old');
    expect(actionsOf(decide(PLAIN, old, old, old))).toEqual(['start-over', 'start-over', 'fail']);
    expect(actionsOf(decide({ ...PLAIN, leaseCount: 0 }, old))).toEqual(['fail']);
  });

  test("isn't retried when its commit's outcome is unknown, unless a row records whether it committed", () => {
    const lost = { ...failWith('unavailable', 'unknown'), stage: 'callback' } as const;
    expect(actionsOf(decide(PLAIN, lost))).toEqual(['fail']);
    expect(actionsOf(decide(WITH_ROW, lost))).toEqual(['start-over']);
  });
});

describe('a transaction whose commit is recorded in a row', () => {
  const lost = { ...failWith('unavailable', 'unknown'), stage: 'callback' } as const;

  test('reports an unknown outcome if COMMIT got no response and the retries run out of time', () => {
    expect(decide(WITH_ROW, lost, { nowMs: 60_000 })[1]).toMatchObject({
      action: 'fail',
      error: { outcome: 'unknown' },
      isLost: true,
    });
  });

  test('knows that an unconfirmed commit rolled back once a retry finds the row unchanged', () => {
    expect(decide(WITH_ROW, lost, { stage: 'fenced', nowMs: 60_000 })[1]).toMatchObject({
      action: 'fail',
      error: { outcome: 'rejected' },
      isLost: false,
    });
  });

  test("still checks the row after an unconfirmed commit, even if the callback can't be rerun", () => {
    const finalErrors = (decisions: Decision[]) =>
      decisions.map((one) => one.action !== 'fail' && one.state.finalError !== undefined);
    expect(finalErrors(decide({ ...WITH_ROW, mayRerunCallback: false }, lost))).toEqual([true]);
    const fiveLosses = finalErrors(decide(WITH_ROW, lost, lost, lost, lost, lost));
    expect(fiveLosses).toEqual([false, false, false, false, true]);
  });

  test('reacquires a lost lock, unless the caller passed in the grant', () => {
    const attempt = { ...failWith('lock-lost'), stage: 'callback' } as const;
    expect(actionsOf(decide(WITH_ROW, attempt))).toEqual(['start-over']);
    expect(actionsOf(decide({ ...WITH_ROW, leaseCount: 0, hasGivenGrant: true }, attempt))).toEqual(
      ['fail'],
    );
  });

  test("keeps retrying while it can't connect, but gives up if it connects and keeps failing to begin", () => {
    const policy = { ...WITH_ROW, recovery: { waitMs: Infinity, failingMsMax: 100 } };
    const run = (stage: FailedAttempt['stage']) =>
      actionsOf(decide(policy, { stage }, { stage, nowMs: 101 }));
    expect(run('connecting')).toEqual(['start-over', 'start-over']);
    expect(run('opening')).toEqual(['start-over', 'fail']);
  });
});
