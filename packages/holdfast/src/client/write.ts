/** Applies an operation that belongs to no lock request: once, or not at all. */

import type { Operation, WriteOperation } from '../backend/contract.ts';
import { backoff } from '../base/backoff.ts';
import { HoldfastError, withOutcome } from '../model/errors.ts';
import type { ClientContext } from './context.ts';
import { checkRequestSize } from './reader.ts';
import type { OperationResponse } from './session/batches.ts';
import type { Session } from './session/session.ts';

export interface Write extends Partial<Omit<WriteOperation, 'type'>> {
  /** The epoch in which the expected versions were read. They mean nothing in another one. */
  readonly epoch?: string | undefined;
  /** The session of its ephemeral records. */
  readonly session?: Session | undefined;
}

/** Keys include the namespace. Returns `written`, `conflict` or `not-held`. */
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
    // If the epochs differ, the read or the session is stale. A write without changes tells which: a stale session
    // fails, and is replaced. Its outcome is always known.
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

/** Replaces a lost session, unless the operation may have been applied. */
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
