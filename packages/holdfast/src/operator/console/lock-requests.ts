/** Shortens the values of lock requests for display. A value can be megabytes long, and JSON can make it six times longer. */
import type { LockRequest, Queue } from '../../backend/contract.ts';

const VALUE_LENGTH_MAX = 300;

export function shortenQueue(queue: Queue): Queue {
  return {
    ...queue,
    holders: queue.holders.map(shortenLockRequest),
    waiters: queue.waiters.map(shortenLockRequest),
  };
}

export function shortenLockRequest(lockRequest: LockRequest): LockRequest {
  const { value = '' } = lockRequest;
  if (value.length <= VALUE_LENGTH_MAX) return lockRequest;
  return { ...lockRequest, value: `${value.slice(0, VALUE_LENGTH_MAX)}…` };
}
