/** Reads a member's term, vote, and most relevant timer from its simulated host. */
import type { Algorithm, Standing } from '../../../simulator/src/machine.ts';
import type { Host } from '../../../simulator/src/world/host.ts';

interface Timer {
  /**
   * The label that goes before the remaining time, such as "election in" for "election in 1.2 s."
   */
  readonly title: string;
  readonly totalMs: number;
  /** When the timer fires, according to the member's own clock. */
  readonly localMs: number;
  /** When the timer fires in simulated time. It's later if the member's clock was stopped. */
  readonly dueMs: number;
}

export interface Status extends Standing {
  readonly atMs: number;
  readonly timer: Timer | undefined;
}

export const VOTE_TIMER = 'vote expires in';
const LEASE_TIMER = 'lease expires in';
const ELECTION_TIMER = 'election in';

/**
 * Maps the algorithms' timer names to their labels. If a member has several timers running, the
 * page shows the one that's listed first.
 */
const TIMERS = Object.entries({
  expire: LEASE_TIMER,
  'old leases': 'old leases expire in',
  'office: expire': 'votes expire in',
  'grant ends': 'grant expires in',
  vote: VOTE_TIMER,
  elect: ELECTION_TIMER,
  '0: elect': ELECTION_TIMER,
  'no response': 'takes over in',
  'no leader': ELECTION_TIMER,
  announce: 'heartbeat in',
  '0: announce': 'heartbeat in',
  try: 'retries in',
  ask: 'retries in',
  lost: 'new token in',
});

/** Appends the current status of `host` to its history. */
export function recordStatus(
  statuses: Status[],
  host: Host,
  { algorithm, atMs }: { readonly algorithm: Algorithm; readonly atMs: number },
): void {
  const standing = algorithm.describe?.(host.state) ?? {};
  const last = statuses.at(-1);
  const deadlines: Readonly<Record<string, number | undefined>> = {
    vote: standing.voteEndsAt,
    'old leases': standing.oldLeasesEndAt,
  };
  let timer: Timer | undefined;
  for (const [name, title] of TIMERS) {
    const localMs = deadlines[name] ?? host.timers.get(name);
    if (localMs === undefined) continue;
    const dueMs = host.realTime(localMs);
    const totalMs = last?.timer?.localMs === localMs ? last.timer.totalMs : dueMs - atMs;
    timer = { title, totalMs, localMs, dueMs };
    break;
  }
  if (algorithm.describe || timer?.dueMs !== last?.timer?.dueMs) {
    statuses.push({ ...standing, atMs, timer });
  }
}

/**
 * Returns the longest that any member waits for an unresponsive holder, or 0 if they wait forever.
 */
export function findPatienceMs(statuses: readonly Status[]): number {
  return statuses.reduce((ms, { timer }) => {
    const isDeadline = timer?.title === LEASE_TIMER || timer?.title === ELECTION_TIMER;
    return isDeadline ? Math.max(ms, timer.totalMs) : ms;
  }, 0);
}
