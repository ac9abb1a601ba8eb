/** Uses the lock queues to find out which replica holds which names in each work distribution. */

import type { LockRequest, Queue } from '../../holdfast/src/backend/contract.ts';
import { decodeComponent } from '../../holdfast/src/base/url.ts';
import {
  DISTRIBUTION_VALUE,
  displayName,
  requesterName,
} from '../../holdfast/src/client/report/describe-queue.ts';
import { reservedKey } from '../../holdfast/src/model/names.ts';

export interface Replica {
  readonly id: string;
  /** The name of the distribution, with its namespace. */
  readonly distribution: string;
  readonly holder: string;
  /**
   * False once the replica has left the group. It still holds each name until that task finishes.
   */
  readonly isMember: boolean;
  readonly held: string[];
  readonly awaited: string[];
}

export function listReplicas(queues: readonly Queue[]): Replica[] {
  const replicas = new Map<string, Replica>();
  const findOrAdd = (distribution: string, lockRequest: LockRequest, isMember = false): Replica => {
    const id = `${distribution} ${lockRequest.session}`;
    if (!replicas.has(id))
      replicas.set(id, {
        id,
        distribution,
        holder: requesterName(lockRequest),
        isMember,
        held: [],
        awaited: [],
      });
    return replicas.get(id)!;
  };
  for (const group of queues.filter(({ name }) => name.includes(reservedKey('distribution', ''))))
    for (const lockRequest of group.holders) findOrAdd(displayName(group.name), lockRequest, true);
  for (const { name: lock, holders, waiters } of queues) {
    const slash = lock.lastIndexOf('/');
    const [distribution, name] = [lock.slice(0, slash), decodeComponent(lock.slice(slash + 1))];
    for (const lockRequest of holders.filter(isOfDistribution))
      findOrAdd(distribution, lockRequest).held.push(name);
    for (const lockRequest of waiters.filter(isOfDistribution))
      findOrAdd(distribution, lockRequest).awaited.push(name);
  }
  return [...replicas.values()].sort(
    (a, b) => a.distribution.localeCompare(b.distribution) || a.holder.localeCompare(b.holder),
  );
}

function isOfDistribution({ value }: LockRequest): boolean {
  return value === DISTRIBUTION_VALUE;
}
