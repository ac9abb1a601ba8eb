/**
 * Pure functions that turn keys into lock queues. Creation order determines which requests hold a
 * lock.
 */

import type { Mode } from 'holdfast';
import type { Queue } from 'holdfast/backend';
import { compareText } from 'holdfast/backend';
import { text } from 'holdfast/internal';
import type { Header, KeyValue } from '../../kv/transaction.ts';
import { candidateKey } from './keys.ts';
import {
  describeCandidate,
  parseLockRequest,
  type StoredLockRequest,
  toLockRequest,
} from './lock-request.ts';

/** Returns the lock requests among these keys, oldest first. */
export function findLockRequests(kvs: readonly KeyValue[]): StoredLockRequest[] {
  return kvs
    .flatMap((kv) => parseLockRequest(kv) ?? [])
    .sort((a, b) => a.kv.createRevision - b.kv.createRevision);
}

export function describeCandidates(
  lockRequests: readonly StoredLockRequest[],
  kvs: readonly KeyValue[],
): StoredLockRequest[] {
  const byKey = new Map(kvs.map((kv) => [text(kv.key), kv]));
  return lockRequests.map((lockRequest) =>
    lockRequest.isCandidate
      ? describeCandidate(lockRequest, byKey.get(candidateKey(lockRequest.key)))
      : lockRequest,
  );
}

export function toQueues(lockRequests: readonly StoredLockRequest[], header: Header): Queue[] {
  const byName = new Map<string, StoredLockRequest[]>();
  for (const lockRequest of lockRequests) {
    if (!byName.has(lockRequest.name)) byName.set(lockRequest.name, []);
    byName.get(lockRequest.name)!.push(lockRequest);
  }
  return Array.from(byName, ([name, queue]) => {
    const holders = findHolders(queue).map((lockRequest) => {
      const { sinceMs, heldSinceMs = sinceMs } = lockRequest.description;
      return { ...toLockRequest(lockRequest, header), heldSinceMs };
    });
    return {
      name,
      holders,
      waiters: queue.slice(holders.length).map((lockRequest) => toLockRequest(lockRequest, header)),
    };
  }).sort((a, b) => compareText(a.name, b.name));
}

/**
 * Returns a queue's holders. A semaphore permit that hasn't stored its slot yet gets the lowest
 * free one.
 */
export function findHolders(queue: readonly StoredLockRequest[]): StoredLockRequest[] {
  const holders = queue.slice(0, countHolders(queue));
  const slots = freeSlots(holders);
  return holders.map((lockRequest) =>
    lacksSlot(lockRequest)
      ? { ...lockRequest, description: { ...lockRequest.description, slot: slots.next().value } }
      : lockRequest,
  );
}

export function countHolders(queue: readonly StoredLockRequest[]): number {
  const firstWaiter = queue.findIndex(({ description }, at) => !fits(description.mode, queue, at));
  return firstWaiter < 0 ? queue.length : firstWaiter;
}

/**
 * Returns whether a request in this mode holds the lock, given the `older` requests ahead of it.
 */
export function isFree(mode: Mode, older: readonly StoredLockRequest[]): boolean {
  return countHolders(older) === older.length && fits(mode, older, older.length);
}

export function lacksSlot({ description: { mode, slot } }: StoredLockRequest): boolean {
  return typeof mode === 'object' && slot === undefined;
}

export function* freeSlots(holders: readonly StoredLockRequest[]): Generator<number, never> {
  const taken = new Set(holders.map(({ description }) => description.slot));
  for (let slot = 0; ; slot++) if (!taken.has(slot)) yield slot;
}

/**
 * Returns whether a request in this mode can share the lock with the first `holders` requests in a
 * queue. Those holders must all use the same kind of mode.
 */
function fits(mode: Mode, queue: readonly StoredLockRequest[], holders: number): boolean {
  if (holders === 0) return true;
  const first = queue[0]!.description.mode;
  if (typeof mode === 'object') return typeof first === 'object' && holders < mode.permits;
  return mode === 'shared' && first === 'shared';
}
