/** Sends operations that aren't tied to a lock request. Each one is applied at most once. */

import type { Operation, WriteOperation } from '../backend/contract.ts';
import { backoff } from '../base/backoff.ts';
import { HoldfastError, withOutcome } from '../model/errors.ts';
import type { ClientContext } from './context.ts';
import { checkRequestSize } from './reader.ts';
import type { OperationResponse } from './session/batches.ts';
import type { Session } from './session/session.ts';

export interface Write extends Partial<Omit<WriteOperation, 'type'>> {
  /**
   * The epoch in which the expected versions were read. Versions can't be compared across epochs.
   */
  readonly epoch?: string | undefined;
  /** The session that owns any ephemeral records in this write. */
  readonly session?: Session | undefined;
}

/** Writes records, and returns `written`, `conflict`, or `not-held`. Keys include the namespace. */
export function write(
  context: ClientContext,
  { expect = [], holds = [], changes = [], epoch, session: given }: Write,
  signal: AbortSignal,
): Promise<OperationResponse> {
  checkRequestSize([
    ...[...expect, ...changes].map(({ key }) => key),
    ...holds.flatMap(({ name }) => [name, name]),
  ]);
  const send = async (session: Session): Promise<OperationResponse> => {
    const isCurrent = epoch === undefined || epoch === session.epoch;
    if (isCurrent && changes.length > 0)
      return await session.send({ type: 'write', expect, holds, changes }, signal);
    // If the epochs differ, either the read or the session is stale. An empty write tells us which,
    // because a stale session fails and gets replaced. Since it changes nothing, its outcome is
    // always known.
    const response = await session
      .send({ type: 'write', expect, holds, changes: [] }, signal)
      .catch((error) => {
        throw withOutcome(error, 'rejected');
      });
    return isCurrent ? response : { type: 'conflict' };
  };
  return given ? send(given) : onAnySession(context, send, signal);
}

export function applyOnce(
  context: ClientContext,
  operation: Operation,
  signal: AbortSignal,
): Promise<OperationResponse> {
  return onAnySession(context, (session) => session.send(operation, signal), signal);
}

/** Retries on a new session if the session is lost, unless the operation may have been applied. */
async function onAnySession(
  context: ClientContext,
  send: (session: Session) => Promise<OperationResponse>,
  signal: AbortSignal,
): Promise<OperationResponse> {
  for (let attempt = 0; ; attempt++) {
    try {
      return await send(await context.sessions.forWrite(signal));
    } catch (error) {
      if (signal.aborted || !isUnsent(error)) throw error;
    }
    if (attempt > 0) await backoff(context, attempt, undefined, signal);
  }
}

/** Whether the session was lost before the operation could be applied. */
function isUnsent(error: unknown): boolean {
  return HoldfastError.is(error, 'session-lost') && error.outcome === 'rejected';
}
