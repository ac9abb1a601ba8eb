/** Errors and results in the form of redlock. They have its messages, because programs compare them. */
import type { RedlockClient } from './keys.ts';

/** @beta */
export interface ExecutionStats {
  readonly membershipSize: number;
  readonly quorumSize: number;
  readonly votesFor: Set<RedlockClient>;
  readonly votesAgainst: Map<RedlockClient, Error>;
}

/** @beta */
export interface ExecutionResult {
  readonly attempts: readonly Promise<ExecutionStats>[];
}

/** Another holder has the lock, or may have it by now. @beta */
export class ResourceLockedError extends Error {
  override name = 'ResourceLockedError';
}

/** A call has failed. Its `cause` says why: a `ResourceLockedError`, or the reason that Redis did not serve it. @beta */
export class ExecutionError extends Error {
  override name = 'ExecutionError';
  readonly attempts: ExecutionResult['attempts'];

  constructor(message: string, attempts: ExecutionResult['attempts'], options?: { cause: Error }) {
    super(message, options);
    this.attempts = attempts;
  }
}

export const NO_QUORUM = 'The operation was unable to achieve a quorum during its retry window.';

/** The vote against an attempt that has met another holder. */
export function lockedError(resourceCount: number, cause?: Error): ResourceLockedError {
  const message = `The operation was applied to: 0 of the ${resourceCount} requested resources.`;
  return new ResourceLockedError(message, cause && { cause });
}

export function describeAttempt(client: RedlockClient, error?: Error): Promise<ExecutionStats> {
  const votesFor = new Set(error ? [] : [client]);
  const votesAgainst = new Map(error ? [[client, error]] : []);
  return Promise.resolve({ membershipSize: 1, quorumSize: 1, votesFor, votesAgainst });
}
