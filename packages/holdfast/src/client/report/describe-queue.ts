/** Names queues and lock requests for people, in the commands and in the console. */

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

/** The value of the lock requests for the names of a distribution. Like all lock requests with a value, they may last without a finding. */
export const DISTRIBUTION_VALUE = '.holdfast/distribution';

const GROUP = /\.holdfast\/(?:group|distribution)\/([^/]+)$/;

/** The backend knows only modes. So a read-write lock without readers looks like a lock. */
export function kindOf({ name, holders, waiters }: Queue): QueueKind {
  const lockRequests = [...holders, ...waiters];
  if (GROUP.test(name)) return 'group';
  if (lockRequests.some(({ value }) => value === DISTRIBUTION_VALUE)) return 'distribution';
  if (lockRequests.some(({ mode }) => typeof mode === 'object')) return 'semaphore';
  if (lockRequests.some(({ mode }) => mode === 'shared')) return 'read-write lock';
  return lockRequests.some(({ value }) => value !== undefined) ? 'election' : 'lock';
}

/** The name that the program has used, with its namespace. */
export function displayName(queueName: string): string {
  return queueName.replace(GROUP, (_, group) => decodeComponent(group));
}

/** etcd's own clients give no name. */
export function requesterName({ holder, host, pid, value, session }: LockRequest): string {
  if (holder === undefined) return value || `session ${session}`;
  return !host || !pid || holder.includes(String(pid)) ? holder : `${holder} (${host} ${pid})`;
}

/** A transaction that holds a name has no token. */
export function displayToken({ token }: LockRequest): string {
  return token === 0 ? '-' : String(token);
}
