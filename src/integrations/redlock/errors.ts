/** Errors and results in the form of redlock. Each call counts as one attempt on one server. */
import type { RedlockClient } from './keys.ts';

export interface ExecutionStats {
  readonly membershipSize: number;
  readonly quorumSize: number;
  readonly votesFor: Set<RedlockClient>;
  readonly votesAgainst: Map<RedlockClient, Error>;
}

export interface ExecutionResult {
  readonly attempts: readonly Promise<ExecutionStats>[];
}

/** Another holder has the lock, or may have it by now. */
export class ResourceLockedError extends Error {
  override name = 'ResourceLockedError';
}

/** A call has failed. Its `cause` is a `ResourceLockedError`, or says why Redis did not serve it. */
export class ExecutionError extends Error {
  override name = 'ExecutionError';
  readonly attempts: ExecutionResult['attempts'];

  constructor(message: string, attempts: ExecutionResult['attempts'], options?: { cause: Error }) {
    super(message, options);
    this.attempts = attempts;
  }
}

export function describeAttempt(client: RedlockClient, error?: Error): ExecutionResult['attempts'] {
  const votesFor = new Set(error ? [] : [client]);
  const votesAgainst = new Map(error ? [[client, error]] : []);
  return [Promise.resolve({ membershipSize: 1, quorumSize: 1, votesFor, votesAgainst })];
}
