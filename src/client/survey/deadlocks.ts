/**
 * Finds cycles of locks whose holders wait for each other. The engine knows processes but not their tasks, so a cycle is
 * only a suspicion.
 */
import type { Claim, Queue } from '../../engine/contract.ts';
import { claimantName } from '../report/describe-queue.ts';

const STUCK_MS = 5_000;
/** The search takes time in the square of this number. */
export const STUCK_QUEUES_MAX = 500;

/** `holder` has the lock `name`, and waits for the lock of the next step. */
export interface CycleStep {
  readonly name: string;
  readonly holder: string;
}

/** The queues that have not moved for a while, with only the callers that have waited so long. Candidates wait by design. */
export function findStuck(queues: readonly Queue[], nowMs: number): Queue[] {
  const isOld = ({ sinceMs = nowMs, heldSinceMs = sinceMs }: Claim) =>
    nowMs - heldSinceMs >= STUCK_MS;
  return queues
    .filter(({ holders, waiters }) => waiters.length > 0 && holders.every(isOld))
    .map((queue) => ({
      ...queue,
      waiters: queue.waiters.filter((claim) => claim.value === undefined && isOld(claim)),
    }))
    .filter(({ waiters }) => waiters.length > 0);
}

/** Each lock is in at most one of the cycles. */
export function findCycles(stuck: readonly Queue[]): CycleStep[][] {
  const blockers = findBlockers(stuck.slice(0, STUCK_QUEUES_MAX));
  const cycles: CycleStep[][] = [];
  const visited = new Set<string>();
  const path: CycleStep[] = [];
  const reported = new Set<string>();
  const visit = (name: string): void => {
    visited.add(name);
    for (const [awaited, holder] of blockers.get(name)!) {
      if (reported.has(name)) return;
      path.push({ name, holder });
      const start = path.findIndex((step) => step.name === awaited);
      const cycle = start < 0 ? [] : path.slice(start);
      if (cycle.length > 0) cycles.push(cycle);
      for (const step of cycle) reported.add(step.name);
      if (!visited.has(awaited)) visit(awaited);
      path.pop();
    }
  };
  for (const name of blockers.keys()) if (!visited.has(name)) visit(name);
  return cycles;
}

/** For each lock, the other locks that its holders wait for, each with the name of such a holder. */
function findBlockers(stuck: readonly Queue[]): Map<string, Map<string, string>> {
  const lastAskedMs = new Map<string, Map<string, number>>();
  for (const { name, waiters } of stuck) {
    // Callers over HTTP have no process id, and cannot be told apart.
    for (const claim of waiters.filter(({ pid }) => pid)) {
      const process = claimantName(claim);
      lastAskedMs.set(process, (lastAskedMs.get(process) ?? new Map()).set(name, claim.sinceMs));
    }
  }
  const blockersOf = ({ name, holders }: Queue): Map<string, string> => {
    const waits = holders.map((claim) =>
      [...(lastAskedMs.get(claimantName(claim)) ?? [])]
        // Work under a lock cannot have asked for another one earlier.
        .filter(([awaited, askedMs]) => awaited !== name && askedMs >= claim.sinceMs!)
        .map(([awaited]) => [awaited, claimantName(claim)] as const),
    );
    const willFreePermit =
      typeof holders[0]?.mode === 'object' && waits.some(({ length }) => length === 0);
    return new Map(willFreePermit ? [] : waits.flat());
  };
  return new Map(stuck.map((queue) => [queue.name, blockersOf(queue)]));
}
