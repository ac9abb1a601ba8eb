/** Applies a transaction once or not at all (`session/apply.ts`), and replaces a lost session where that is safe. */

import { type Bytes, equalBytes } from '../../base/bytes.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import { isSingle } from '../../model/range.ts';
import { type ApplyRequest, type ApplyResult, applyOnceOnSession } from '../session/apply.ts';
import { type ClientContext, withSession, withWaitOptions } from './context.ts';
import type { Interruption, WaitOptions } from './interruption.ts';

export function applyOnce(
  context: ClientContext,
  request: ApplyRequest,
  options: WaitOptions = {},
): Promise<ApplyResult> {
  return withWaitOptions(context, options, (interruption) =>
    applyOnceWithin(context, request, interruption),
  );
}

/** Uses the shared session of the client. If that is lost, continues with a new one where this is safe. */
export async function applyOnceWithin(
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
