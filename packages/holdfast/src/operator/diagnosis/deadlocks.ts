/**
 * Finds cycles of locks whose holders wait for each other. The backend knows processes but not their tasks, so a cycle is
 * only a suspicion.
 */

import type { LockRequest, Queue } from '../../backend/contract.ts';
import { requesterName } from '../../client/report/describe-queue.ts';

const STUCK_MS = 5_000;
/** Limits the depth of the search. */
export const STUCK_QUEUES_MAX = 500;

/** `holder` has the lock `name`, and waits for the lock of the next step. */
export interface CycleStep {
  readonly name: string;
  readonly holder: string;
}

/** The queues that have not moved for a while, with only the callers that have waited so long. Candidates wait by design. */
export function findStuck(queues: readonly Queue[], nowMs: number): Queue[] {
  const isOld = ({ sinceMs = nowMs, heldSinceMs = sinceMs }: LockRequest) =>
    nowMs - heldSinceMs >= STUCK_MS;
  return queues
    .filter(({ holders, waiters }) => waiters.length > 0 && holders.every(isOld))
    .map((queue) => ({
      ...queue,
      waiters: queue.waiters.filter(
        (lockRequest) => lockRequest.value === undefined && isOld(lockRequest),
      ),
    }))
    .filter(({ waiters }) => waiters.length > 0);
}

/** Each lock is in at most one of the cycles. Each wait is followed once, so no user of a server can make the search slow. */
export function findCycles(stuck: readonly Queue[]): CycleStep[][] {
  const unvisited = new Map(stuck.slice(0, STUCK_QUEUES_MAX).map((queue) => [queue.name, queue]));
  const waits = listWaits([...unvisited.values()]);
  for (const [name, { holders }] of unvisited) {
    const willFreePermit = (lockRequest: LockRequest) =>
      typeof lockRequest.mode === 'object' && awaitedBy(lockRequest, name, waits).next().done;
    if (holders.some(willFreePermit)) unvisited.delete(name);
  }
  const cycles: CycleStep[][] = [];
  /** From each lock to the holder that is being followed. */
  const path = new Map<string, string>();
  const visit = ({ name, holders }: Queue): void => {
    unvisited.delete(name);
    for (const lockRequest of holders) {
      const holder = requesterName(lockRequest);
      path.set(name, holder);
      for (const awaited of awaitedBy(lockRequest, name, waits)) {
        if (path.has(awaited)) cycles.push(cutCycle(path, awaited));
        else if (unvisited.has(awaited)) visit(unvisited.get(awaited)!);
        if (!path.has(name)) return;
        waits.get(holder)!.delete(awaited);
      }
    }
    path.delete(name);
  };
  for (const queue of unvisited.values()) visit(queue);
  return cycles;
}

/** For each process, the locks that it waits for and when it last asked for them, the newest first. */
type Waits = Map<string, Map<string, number>>;

function listWaits(stuck: readonly Queue[]): Waits {
  const waits: Waits = new Map();
  // Callers over HTTP have no process id, and cannot be told apart.
  const all = stuck.flatMap(({ name, waiters }) =>
    waiters.filter(({ pid }) => pid).map((lockRequest) => ({ name, lockRequest })),
  );
  for (const { name, lockRequest } of all.sort(
    (a, b) => b.lockRequest.sinceMs! - a.lockRequest.sinceMs!,
  )) {
    const process = requesterName(lockRequest);
    const asked = waits.get(process) ?? new Map();
    if (!asked.has(name)) waits.set(process, asked.set(name, lockRequest.sinceMs));
  }
  return waits;
}

function* awaitedBy(holder: LockRequest, held: string, waits: Waits): Generator<string> {
  for (const [name, askedMs] of waits.get(requesterName(holder)) ?? []) {
    // Work under a lock cannot have asked for another one earlier.
    if (askedMs < holder.sinceMs!) return;
    if (name !== held) yield name;
  }
}

/** Removes the steps from `start` on, and returns them. */
function cutCycle(path: Map<string, string>, start: string): CycleStep[] {
  const steps = Array.from(path, ([name, holder]) => ({ name, holder }));
  const cycle = steps.slice(steps.findIndex(({ name }) => name === start));
  for (const { name } of cycle) path.delete(name);
  return cycle;
}
