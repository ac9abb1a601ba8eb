/**
 * Finds cycles of locks whose holders are waiting for each other. The backend only sees processes,
 * not the tasks inside them, so a cycle is only a possible deadlock.
 */

import type { LockRequest, Queue } from '../../backend/contract.ts';
import { requesterName } from '../../client/report/describe-queue.ts';

const STUCK_MS = 5_000;
/** Limits the depth of the search. */
export const STUCK_QUEUES_MAX = 500;

/** `holder` holds the lock `name` and is waiting for the next step's lock. */
export interface CycleStep {
  readonly name: string;
  readonly holder: string;
}

/**
 * Returns the queues that haven't moved for a while, keeping only their long-time waiters. Election
 * candidates are left out, since they're supposed to wait.
 */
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

/**
 * Each lock appears in at most one cycle. Each wait is only followed once, so a malicious client
 * can't make the search slow.
 */
export function findCycles(stuck: readonly Queue[]): CycleStep[][] {
  const unvisited = new Map(stuck.slice(0, STUCK_QUEUES_MAX).map((queue) => [queue.name, queue]));
  const waits = listWaits([...unvisited.values()]);
  for (const [name, { holders }] of unvisited) {
    const willFreePermit = (lockRequest: LockRequest) =>
      typeof lockRequest.mode === 'object' && awaitedBy(lockRequest, name, waits).next().done;
    if (holders.some(willFreePermit)) unvisited.delete(name);
  }
  const cycles: CycleStep[][] = [];
  /** Maps each lock on the current path to the holder that we're following. */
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

/**
 * For each process, the locks that it's waiting for and when it last requested them, newest first.
 */
type Waits = Map<string, Map<string, number>>;

function listWaits(stuck: readonly Queue[]): Waits {
  const waits: Waits = new Map();
  // Skip waiters without a process ID, such as HTTP callers, because we can't tell them apart.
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
    // A request that's older than the held lock can't have come from that lock's callback.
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
