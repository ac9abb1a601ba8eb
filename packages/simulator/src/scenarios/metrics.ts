/** Metrics that several scenarios share. Each scenario names them in its own terms. */
import type { Outcome } from '../simulate.ts';
import type { Metric } from './scenario.ts';

/**
 * The safety metric for a scenario with a resource. Holders may overlap, as long as no stale write
 * is accepted.
 */
export function staleWrites(what: string, theory?: number): Metric {
  return {
    what,
    unit: 'count',
    theory,
    required: { atMost: 0 },
    measure: ({ exclusion }) => exclusion.staleEffects.length,
  };
}

/** The safety metric for a scenario without a resource, where nothing can stop a second holder. */
export function holdersAtOnce(what: string, theory?: number): Metric {
  return { what, unit: 'count', theory, required: { atMost: 1 }, measure: countHolders };
}

function countHolders({ exclusion: { overlaps } }: Outcome): number {
  return overlaps.reduce((most, { fromMs: atMs }) => {
    const current = overlaps.filter(({ fromMs, toMs }) => fromMs <= atMs && atMs < toMs);
    return Math.max(most, new Set(current.flatMap(({ members }) => members)).size);
  }, 1);
}

/**
 * The safety metric for an election with terms. A deposed leader may linger, but it must never
 * share a term with its successor.
 */
export function leadersPerTerm(what: string, theory?: number): Metric {
  return {
    what,
    unit: 'count',
    theory,
    required: { atMost: 1 },
    measure: ({ exclusion }) => 1 + exclusion.repeatedTokens.length,
  };
}

/**
 * The liveness metric for a lock. It counts the members that waited for the whole last tenth of the
 * run while nobody held the lock.
 */
export function stuckMembers(what: string): Metric {
  return {
    what,
    unit: 'count',
    required: { atMost: 0 },
    measure({ progress, holders, endMs }) {
      const sinceMs = 0.9 * endMs;
      if (holders.length > 0 || (progress.lastExitMs ?? 0) > sinceMs) return 0;
      return [...progress.waiting.values()].filter((atMs) => atMs <= sinceMs).length;
    },
  };
}

/** The liveness metric for an election, which is the share of runs that finish with a leader. */
export function endsWithLeader(what: string, atLeast = 1): Metric {
  return {
    what,
    unit: 'share',
    required: { atLeast },
    measure: ({ holders }) => Math.min(1, holders.length),
  };
}

/** The mean time from requesting the lock to acquiring it. */
export function meanWaitMs({ progress: { acquire } }: Outcome): number {
  return acquire.sumMs / acquire.count;
}

/** The time from `sinceMs` until a member next acquires the lock. Needs a trace. */
export function timeToNextHolderMs({ trace }: Outcome, sinceMs: number): number {
  const next = trace.find(({ type, atMs }) => type === 'enter' && atMs > sinceMs);
  return (next?.atMs ?? Number.NaN) - sinceMs;
}
