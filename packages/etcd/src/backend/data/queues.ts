/** Turns keys into queues. The order of their creation decides which claims hold a name. All functions are pure. */

import type { Mode } from 'holdfast';
import type { Queue } from 'holdfast/backend';
import { compareText } from 'holdfast/backend';
import { text } from 'holdfast/internal';
import type { Header, KeyValue } from '../../kv/model/transaction.ts';
import { describeCandidate, parseClaim, type StoredClaim, toClaim } from './claim.ts';
import { candidateKey } from './keys.ts';

/** The queues among any keys, in the order of their names. Includes the locks and elections of etcd's clients. */
export function findQueues(kvs: Iterable<KeyValue>, header: Header): Queue[] {
  const all = [...kvs];
  return toQueues(describeCandidates(findClaims(all), all), header);
}

/** Oldest first. */
export function findClaims(kvs: readonly KeyValue[]): StoredClaim[] {
  return kvs
    .flatMap((kv) => parseClaim(kv) ?? [])
    .sort((a, b) => a.kv.createRevision - b.kv.createRevision);
}

export function describeCandidates(
  claims: readonly StoredClaim[],
  kvs: readonly KeyValue[],
): StoredClaim[] {
  const byKey = new Map(kvs.map((kv) => [text(kv.key), kv]));
  return claims.map((claim) =>
    claim.isCandidate ? describeCandidate(claim, byKey.get(candidateKey(claim.key))) : claim,
  );
}

export function toQueues(claims: readonly StoredClaim[], header: Header): Queue[] {
  const byName = new Map<string, StoredClaim[]>();
  for (const claim of claims) {
    if (!byName.has(claim.name)) byName.set(claim.name, []);
    byName.get(claim.name)!.push(claim);
  }
  return Array.from(byName, ([name, queue]) => {
    const holders = findHolders(queue).map((claim) => {
      const { sinceMs, heldSinceMs = sinceMs } = claim.description;
      return { ...toClaim(claim, header), heldSinceMs };
    });
    return {
      name,
      holders,
      waiters: queue.slice(holders.length).map((claim) => toClaim(claim, header)),
    };
  }).sort((a, b) => compareText(a.name, b.name));
}

/** The holders of one queue. Permits that have not stored a slot yet get the lowest free ones. */
export function findHolders(queue: readonly StoredClaim[]): StoredClaim[] {
  const holders = queue.slice(0, countHolders(queue));
  const slots = freeSlots(holders);
  return holders.map((claim) =>
    lacksSlot(claim)
      ? { ...claim, description: { ...claim.description, slot: slots.next().value } }
      : claim,
  );
}

export function countHolders(queue: readonly StoredClaim[]): number {
  const firstWaiter = queue.findIndex(({ description }, at) => !fits(description.mode, queue, at));
  return firstWaiter < 0 ? queue.length : firstWaiter;
}

/** Whether a claim behind all of these holds the name. */
export function isFree(mode: Mode, older: readonly StoredClaim[]): boolean {
  return countHolders(older) === older.length && fits(mode, older, older.length);
}

export function lacksSlot({ description: { mode, slot } }: StoredClaim): boolean {
  return typeof mode === 'object' && slot === undefined;
}

export function* freeSlots(holders: readonly StoredClaim[]): Generator<number, never> {
  const taken = new Set(holders.map(({ description }) => description.slot));
  for (let slot = 0; ; slot++) if (!taken.has(slot)) yield slot;
}

/** Whether a claim can hold the name beside the first `holders` of a queue, which all have the same kind of mode. */
function fits(mode: Mode, queue: readonly StoredClaim[], holders: number): boolean {
  if (holders === 0) return true;
  const first = queue[0]!.description.mode;
  if (typeof mode === 'object') return typeof first === 'object' && holders < mode.permits;
  return mode === 'shared' && first === 'shared';
}
