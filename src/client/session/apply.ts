/**
 * Applies a transaction once or not at all, however often it is sent, and finds out its outcome.
 *
 * Each call has an attempt key (see `attempt.ts`). Both branches of the transaction write the outcome to this key,
 * which closes the attempt. A copy that arrives later finds the attempt closed, changes nothing, and reads the stored outcome.
 * A caller that gives up sends a request that reads the outcome, or closes the attempt if there is none yet.
 */

import { HoldfastError, withOutcome } from '../../model/errors.ts';
import type {
  Compare,
  Header,
  Operation,
  OperationResult,
  Revision,
  TxnResult,
} from '../../kv/model/transaction.ts';
import { isTransient, retryUntilAnswered } from '../recipes/authority/authority.ts';
import { addAbandonedWrite, closeAbandonedWrites } from '../abandoned-writes.ts';
import type { Interruption } from '../limits.ts';
import type { Attempt } from './attempt.ts';
import type { Session } from './session.ts';

export interface ApplyRequest {
  readonly compare?: readonly Compare[];
  readonly success: readonly Operation[];
  /** Reads to run if a comparison fails. */
  readonly failure?: readonly Operation[];
  /**
   * Reverts the request if it was applied, but the call was interrupted or lost its answer. Without `undo`, such a call
   * returns `applied: true`.
   */
  readonly undo?: readonly Operation[];
  /** Called if the call has failed with an unknown outcome, and the request turns out to have been applied. */
  readonly onAppliedLate?: (() => void) | undefined;
  /** See `TxnOptions`. */
  readonly readInEra?: number | undefined;
  /** Applying it twice has the same effect as once. */
  readonly idempotent?: boolean;
}

export interface Applied {
  readonly applied: true;
  readonly revision: Revision;
  readonly header: Header;
  /** The results of the `success` operations. Absent if the first answer was lost. */
  readonly results?: readonly OperationResult[];
}

export type ApplyResult =
  | Applied
  | {
      readonly applied: false;
      readonly results: readonly OperationResult[];
      readonly header: Header;
    };

const APPLIED = Uint8Array.of(0x2b);
const REFUSED = Uint8Array.of(0x2d);

export async function applyOnceOnSession(
  session: Session,
  request: ApplyRequest,
  interruption: Interruption,
): Promise<ApplyResult> {
  const { compare = [], success, failure = [], readInEra } = request;
  const { engine } = session.authority;
  await closeAbandonedWrites(session.authority, interruption);
  const attempt = session.beginAttempt();
  const { openCondition } = attempt;
  const txn = {
    compare: [openCondition, ...compare],
    success: [...success, attempt.close(APPLIED)],
    failure: [closeOrReadOutcome(attempt, openCondition), ...failure],
  };
  try {
    const answer = await session.call(() => engine.txn(txn, { readInEra }), interruption);
    attempt.finish();
    if (answer.succeeded) {
      const { header, results } = answer;
      return { applied: true, revision: header.revision, header, results };
    }
    return readOutcome(answer, attempt, session);
  } catch (error) {
    const isUnknown = HoldfastError.is(error) && error.outcome === 'unknown';
    if (!interruption.interrupted && !isUnknown) {
      attempt.discard(error);
      throw error;
    }
    const result = await closeAndReadOutcome(session, attempt, request, interruption);
    if (result?.applied && !request.undo) return result;
    if (!result) interruption.hasUnknownWrite = true;
    throw withOutcome(error, result ? 'rejected' : 'unknown');
  }
}

/** Closes the attempt, or reads the outcome that a copy of the request has stored. */
function closeOrReadOutcome(
  attempt: Attempt,
  openCondition: Compare,
  undo: readonly Operation[] = [],
): Operation {
  return {
    type: 'txn',
    compare: [openCondition],
    success: [attempt.close(REFUSED)],
    failure: [{ type: 'range', key: attempt.key }, ...undo],
  };
}

/** Finds out the outcome of a request, and ensures that it cannot be applied later. */
async function closeAndReadOutcome(
  session: Session,
  attempt: Attempt,
  { undo = [], onAppliedLate }: ApplyRequest,
  interruption: Interruption,
): Promise<ApplyResult | undefined> {
  const { authority } = session;
  const { engine } = authority;
  // Captures the current comparison, because another attempt may reuse the key.
  const { openCondition } = attempt;
  let result: ApplyResult | undefined;
  let hasFailed = false;
  let isUndoRefused = false;
  const send = async (): Promise<TxnResult> => {
    const operation = closeOrReadOutcome(attempt, openCondition, isUndoRefused ? [] : undo);
    try {
      return await engine.txn({ success: [operation] });
    } catch (error) {
      // If the undo is refused for good, the next try omits it. Otherwise the open attempt would block all later writes.
      isUndoRefused ||= !isTransient(error) && !HoldfastError.is(error, 'no-space');
      throw error;
    }
  };
  const close = async (): Promise<TxnResult> => {
    const answer = await send();
    // A repeated request may be answered twice. By then the attempt key may belong to another attempt.
    if (!result) {
      attempt.finish();
      result = readOutcome(answer, attempt, session);
      if (hasFailed && result.applied) onAppliedLate?.();
      if (isUndoRefused && result.applied && undo.length > 0)
        session.sendCleanup(() => engine.txn({ success: undo }), undo).catch(() => {});
    }
    return answer;
  };
  // A lost session sends no requests, but the attempt key may still exist and contain the outcome.
  if (!interruption.interrupted) {
    await retryUntilAnswered(authority, close, interruption).catch(() => {});
  }
  if (!result) {
    const ending = session.sendCleanup(close, undo);
    await interruption.waitForConfirmation(authority.clock, ending).catch(() => {});
  }
  hasFailed = !result;
  if (hasFailed) addAbandonedWrite(authority, close);
  return result;
}

function readOutcome(
  { results, header }: TxnResult,
  attempt: Attempt,
  session: Session,
): ApplyResult {
  const [closing, ...reads] = results;
  if (closing?.type !== 'txn') throw new Error('expected the result of a nested transaction');
  if (closing.succeeded) return { applied: false, results: reads, header };
  const [found] = closing.results;
  const stored = found?.type === 'range' ? found.kvs[0] : undefined;
  if (!stored) throw session.abandon('its lease has ended, or the authority has lost its keys');
  // After a restore, the attempt key may have an old version.
  if (stored.version !== attempt.version) throw session.abandon();
  if (stored.value[0] === REFUSED[0]) return { applied: false, results: reads, header };
  return { applied: true, revision: stored.modRevision, header };
}
