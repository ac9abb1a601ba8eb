/**
 * redlock-compatible errors and results. They use redlock's exact messages, because applications
 * match on them.
 */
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

/** Someone else holds the lock, or may have acquired it by now. @beta */
export class ResourceLockedError extends Error {
  override name = 'ResourceLockedError';
}

/**
 * Thrown when a call fails. Its `cause` is either a `ResourceLockedError` or the reason Redis
 * couldn't handle the request.
 * @beta
 */
export class ExecutionError extends Error {
  override name = 'ExecutionError';
  readonly attempts: ExecutionResult['attempts'];

  constructor(message: string, attempts: ExecutionResult['attempts'], options?: { cause: Error }) {
    super(message, options);
    this.attempts = attempts;
  }
}

export const NO_QUORUM = 'The operation was unable to achieve a quorum during its retry window.';

/** Creates the error that redlock puts in `votesAgainst` when the lock is taken. */
export function lockedError(resourceCount: number, cause?: Error): ResourceLockedError {
  const message = `The operation was applied to: 0 of the ${resourceCount} requested resources.`;
  return new ResourceLockedError(message, cause && { cause });
}

export function describeAttempt(client: RedlockClient, error?: Error): Promise<ExecutionStats> {
  const votesFor = new Set(error ? [] : [client]);
  const votesAgainst = new Map(error ? [[client, error]] : []);
  return Promise.resolve({ membershipSize: 1, quorumSize: 1, votesFor, votesAgainst });
}
