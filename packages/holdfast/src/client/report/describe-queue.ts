/** Formats queues and lock requests for display in the CLI and the console. */

import type { LockRequest, Queue } from '../../backend/contract.ts';
import { decodeComponent } from '../../base/url.ts';

export const KINDS = [
  'lock',
  'election',
  'read-write lock',
  'semaphore',
  'group',
  'distribution',
] as const;
export type QueueKind = (typeof KINDS)[number];

/**
 * Marks the lock requests that `distribute` makes. Like any request with a value, they can last
 * indefinitely without diagnostics reporting a problem.
 */
export const DISTRIBUTION_VALUE = '.holdfast/distribution';

const GROUP = /\.holdfast\/(?:group|distribution)\/([^/]+)$/;

/**
 * Infers which primitive a queue belongs to. The backend only stores modes, so a read-write lock
 * without readers looks like a plain lock.
 */
export function kindOf({ name, holders, waiters }: Queue): QueueKind {
  const lockRequests = [...holders, ...waiters];
  if (GROUP.test(name)) return 'group';
  if (lockRequests.some(({ value }) => value === DISTRIBUTION_VALUE)) return 'distribution';
  if (lockRequests.some(({ mode }) => typeof mode === 'object')) return 'semaphore';
  if (lockRequests.some(({ mode }) => mode === 'shared')) return 'read-write lock';
  return lockRequests.some(({ value }) => value !== undefined) ? 'election' : 'lock';
}

/** Returns the name that the application used, including its namespace. */
export function displayName(queueName: string): string {
  return queueName.replace(GROUP, (_, group) => decodeComponent(group));
}

/** Falls back to the value or session, because native etcd clients don't send a holder name. */
export function requesterName({ holder, host, pid, value, session }: Partial<LockRequest>): string {
  if (holder === undefined) return value || `session ${session}`;
  return !host || !pid || holder.includes(String(pid)) ? holder : `${holder} (${host} ${pid})`;
}

/** Shows a dash for a transaction lock, which doesn't have a token. */
export function displayToken({ token }: LockRequest): string {
  return token === 0 ? '-' : String(token);
}
