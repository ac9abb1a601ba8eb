/** Applies a transaction once or not at all (`session/apply.ts`), and replaces a lost session where that is safe. */

import { type Bytes, equalBytes } from '../base/bytes.ts';
import { HoldfastError, withOutcome } from '../model/errors.ts';
import { isSingle } from '../kv/model/range.ts';
import type { TxnRequest } from '../kv/model/transaction.ts';
import { type Authority, retryUntilAnswered } from './recipes/authority/authority.ts';
import { type ApplyRequest, type ApplyResult, applyOnceOnSession } from './session/apply.ts';
import { type ClientContext, withSession, withWaitOptions } from './context.ts';
import type { Interruption, WaitOptions } from './limits.ts';

export function applyOnce(
  context: ClientContext,
  request: ApplyRequest,
  options: WaitOptions = {},
): Promise<ApplyResult> {
  return withWaitOptions(context, options, (interruption) =>
    applyOnceWithin(context, request, interruption),
  );
}

/** A request that only deletes is applied even if the store is full. */
export async function applyOnceWithin(
  context: ClientContext,
  request: ApplyRequest,
  interruption: Interruption,
): Promise<ApplyResult> {
  try {
    return await applyOnSharedSession(context, request, interruption);
  } catch (error) {
    const isDelete = request.success.every(({ type }) => type === 'delete');
    if (!isDelete || !HoldfastError.is(error, 'no-space')) throw error;
    const deleting = deleteWithoutSession(context.authority, request, interruption);
    if (error.outcome === 'rejected') return await deleting;
    // A comparison may fail because the first request was applied.
    const result = await deleting.catch(() => undefined);
    if (result?.applied) return result;
    throw error;
  }
}

/**
 * A full store has no room for a session or an attempt key. So this deletes only keys that are unchanged since a
 * revision, and a late copy cannot delete newer ones.
 */
async function deleteWithoutSession(
  authority: Authority,
  { compare = [], success, failure = [], readInEra }: ApplyRequest,
  interruption: Interruption,
): Promise<ApplyResult> {
  const send = (txn: TxnRequest) => authority.engine.txn(txn, { readInEra });
  for (;;) {
    const read = await retryUntilAnswered(
      authority,
      () => send({ compare, failure }),
      interruption,
    );
    if (!read.succeeded) return { applied: false, results: read.results, header: read.header };
    const isOlder = { target: 'mod', result: '<', value: read.header.revision + 1 } as const;
    const unchanged = success
      .filter((one) => one.type === 'delete')
      .map(({ key, end }) => ({ key, ...(end && { end }), ...isOlder }));
    let timesSent = 0;
    const remove = () => {
      timesSent++;
      return send({ compare: [...compare, ...unchanged], success });
    };
    const { succeeded, header } = await retryUntilAnswered(authority, remove, interruption).catch(
      (error) => Promise.reject(withOutcome(error, 'unknown')),
    );
    if (succeeded) return { applied: true, revision: header.revision, header };
    if (timesSent > 1) {
      const text = 'the answer to a delete was lost, and a full store cannot record its outcome';
      throw new HoldfastError('unavailable', text, { outcome: 'unknown' });
    }
  }
}

/** If the session is lost, continues with a new one where this is safe. */
async function applyOnSharedSession(
  context: ClientContext,
  request: ApplyRequest,
  interruption: Interruption,
): Promise<ApplyResult> {
  let unknownOutcomeError: unknown;
  const mayRetry = (error: HoldfastError): boolean => {
    if (error.outcome === 'unknown') unknownOutcomeError = error;
    return !unknownOutcomeError || request.idempotent === true || canApplyOnlyOnce(request);
  };
  try {
    const result = await withSession(
      context,
      { mayRetry, runsWhileUnhealthy: true },
      interruption,
      (session) => applyOnceOnSession(session, request, interruption),
    );
    // The comparison may have failed because our own earlier attempt was applied. So the outcome is still unknown.
    if (unknownOutcomeError && !result.applied && !request.idempotent) throw unknownOutcomeError;
    return result;
  } catch (error) {
    if (!unknownOutcomeError) throw error;
    // Callers retry after `compacted`. They must not, because the earlier attempt may have been applied.
    throw HoldfastError.is(error, 'compacted') && !request.idempotent
      ? unknownOutcomeError
      : withOutcome(error, 'unknown');
  }
}

/**
 * Whether the request compares the revision of a key that it changes. Then a second copy cannot be applied
 * after the first.
 */
function canApplyOnlyOnce({ compare = [], success }: ApplyRequest): boolean {
  const isChanged = (key: Bytes): boolean =>
    success.some(
      (one) => (one.type === 'put' || one.type === 'delete') && equalBytes(one.key, key),
    );
  return compare.some(
    (one) =>
      one.target === 'mod' &&
      one.result === '=' &&
      one.value > 0 &&
      isSingle(one) &&
      isChanged(one.key),
  );
}
