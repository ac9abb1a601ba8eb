/** Finds in the queues of a survey which replica of a distribution holds which names. */

import type { Claim, Queue } from '../../holdfast/src/backend/contract.ts';
import { decodeComponent } from '../../holdfast/src/base/url.ts';
import {
  claimantName,
  displayName,
  DISTRIBUTION_VALUE,
} from '../../holdfast/src/client/report/describe-queue.ts';
import { reservedKey } from '../../holdfast/src/model/names.ts';

export interface Replica {
  readonly id: string;
  /** The name of the distribution, with its namespace. */
  readonly distribution: string;
  readonly holder: string;
  /** A replica that has left the group keeps its names until their work has ended. */
  readonly isMember: boolean;
  readonly held: string[];
  readonly awaited: string[];
}

export function listReplicas(queues: readonly Queue[]): Replica[] {
  const replicas = new Map<string, Replica>();
  const findOrAdd = (distribution: string, claim: Claim, isMember = false): Replica => {
    const id = `${distribution} ${claim.session}`;
    if (!replicas.has(id))
      replicas.set(id, {
        id,
        distribution,
        holder: claimantName(claim),
        isMember,
        held: [],
        awaited: [],
      });
    return replicas.get(id)!;
  };
  for (const group of queues.filter(({ name }) => name.includes(reservedKey('distribution', ''))))
    for (const claim of group.holders) findOrAdd(displayName(group.name), claim, true);
  for (const { name: lock, holders, waiters } of queues) {
    const slash = lock.lastIndexOf('/');
    const [distribution, name] = [lock.slice(0, slash), decodeComponent(lock.slice(slash + 1))];
    for (const claim of holders.filter(isOfDistribution)) findOrAdd(distribution, claim).held.push(name);
    for (const claim of waiters.filter(isOfDistribution)) findOrAdd(distribution, claim).awaited.push(name);
  }
  return [...replicas.values()].sort(
    (a, b) => a.distribution.localeCompare(b.distribution) || a.holder.localeCompare(b.holder),
  );
}

function isOfDistribution({ value }: Claim): boolean {
  return value === DISTRIBUTION_VALUE;
}
