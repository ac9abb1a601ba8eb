/** Checks the jobs' reports against each other and against the database. */
import type { Run } from './fleet.ts';
import type { Hold } from './messages.ts';

export interface Entry {
  readonly name: string;
  readonly number: number;
  readonly job: number;
}

export const WAYS = [
  'transaction locks',
  'joined transaction locks',
  'withLock under a lease',
  'joined leases',
  'leases with withFence',
  'readers',
] as const;

/** The error codes that a job should expect after a pause, or while the database is down. */
const EXPECTED_CODES: readonly string[] = [
  'stale-token',
  'lock-lost',
  'deadline-exceeded',
  'unavailable',
  'killed',
];

/** Describes how a successful job held each of its locks. */
export function listWays(run: Run): (typeof WAYS)[number][] {
  return holdsOf(run).map(({ isTransactionLock }, i) => {
    if (run.job.kind !== 'withLock')
      return run.job.kind === 'lease' ? 'leases with withFence' : 'readers';
    if (i === 0) return isTransactionLock ? 'transaction locks' : 'withLock under a lease';
    return isTransactionLock ? 'joined transaction locks' : 'joined leases';
  });
}

/** Counts each kind of safety violation. Every count must be 0. */
export function findViolations(runs: readonly Run[], entries: readonly Entry[]) {
  const rows = new Map(runs.map(({ id }) => [id, 0]));
  const own = entries.filter(({ job }) => rows.has(job));
  for (const { job } of own) rows.set(job, rows.get(job)! + 1);
  const writers = runs.filter(({ job }) => job.kind !== 'reader');
  const isStored = ({ id, job }: Run): boolean => rows.get(id) === job.names.length;
  const count = (test: (run: Run) => boolean): number => writers.filter(test).length;
  return {
    'updates lost': own.length - new Set(own.map(({ name, number }) => `${name} ${number}`)).size,
    'acknowledged updates missing': count((run) => isAcknowledged(run) && !isStored(run)),
    'rejected updates applied': count((run) => run.result?.outcome === 'rejected' && isStored(run)),
    'updates applied in part or twice': count((run) => rows.get(run.id) !== 0 && !isStored(run)),
    'changes seen by a reader': runs.filter(
      ({ result }) => result?.outcome === 'acknowledged' && result.hasSeenChange,
    ).length,
    'holders that overlap': countOverlaps(runs),
    'unexpected errors':
      [...new Set(runs.flatMap(describeUnexpected))].slice(0, 3).join(' | ') || 0,
  };
}

export function isAcknowledged({ result }: Run): boolean {
  return result?.outcome === 'acknowledged';
}

function holdsOf({ result }: Run): readonly Hold[] {
  return result?.outcome === 'acknowledged' ? result.holds : [];
}

/**
 * Counts how often a lock was acquired while someone else still held it, unless both were readers.
 */
function countOverlaps(runs: readonly Run[]): number {
  const holds = runs
    .flatMap((run) =>
      holdsOf(run).map((hold) => ({ ...hold, isShared: run.job.kind === 'reader' })),
    )
    .sort((a, b) => a.fromMs - b.fromMs);
  const ends = new Map<string, { readonly anyMs: number; readonly writerMs: number }>();
  let overlaps = 0;
  for (const { name, fromMs, toMs, isShared } of holds) {
    const { anyMs, writerMs } = ends.get(name) ?? { anyMs: 0, writerMs: 0 };
    if (fromMs < (isShared ? writerMs : anyMs)) overlaps++;
    ends.set(name, {
      anyMs: Math.max(anyMs, toMs),
      writerMs: isShared ? writerMs : Math.max(writerMs, toMs),
    });
  }
  return overlaps;
}

function describeUnexpected({ job, result }: Run): string[] {
  if (!result || result.outcome === 'acknowledged') return [];
  const { code, message } = result;
  // Above "read committed", PostgreSQL may abort a transaction even because of writes under other
  // lock names.
  if (['conflict', '40001'].includes(code) && job.isolation !== 'read committed') return [];
  return EXPECTED_CODES.includes(code) ? [] : [`${job.kind}, ${code}: ${message}`];
}
