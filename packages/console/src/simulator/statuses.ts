/** Reads a member's term, vote, and most relevant timer from its simulated host. */
import type { Algorithm, Standing } from '../../../simulator/src/machine.ts';
import type { Host } from '../../../simulator/src/world/host.ts';

interface Timer {
  /** Followed by the time that is left, as in "election in 1.2 s". */
  readonly title: string;
  readonly totalMs: number;
  /** When it ends on the member's clock. */
  readonly localMs: number;
  /** When it fires in simulated time. A stopped clock pushes this back. */
  readonly dueMs: number;
}

export interface Status extends Standing {
  readonly atMs: number;
  readonly timer: Timer | undefined;
}

export const VOTE_TIMER = 'vote expires in';
const LEASE_TIMER = 'lease expires in';
const ELECTION_TIMER = 'election in';

/** By the names that the algorithms use. Of several timers, the page shows the first one in this list. */
const TIMERS = Object.entries({
  expire: LEASE_TIMER,
  'office: expire': 'primary for',
  'grant ends': 'grant expires in',
  vote: VOTE_TIMER,
  elect: ELECTION_TIMER,
  '0: elect': ELECTION_TIMER,
  'no answer': 'takes over in',
  'no leader': ELECTION_TIMER,
  announce: 'heartbeat in',
  '0: announce': 'heartbeat in',
  try: 'retries in',
  ask: 'retries in',
  lost: 'new token in',
});

/** Adds the present status of `host` to its earlier ones. */
export function recordStatus(
  statuses: Status[],
  host: Host,
  { algorithm, atMs }: { readonly algorithm: Algorithm; readonly atMs: number },
): void {
  const standing = algorithm.describe?.(host.state) ?? {};
  const last = statuses.at(-1);
  let timer: Timer | undefined;
  for (const [name, title] of TIMERS) {
    const localMs = name === 'vote' ? standing.voteEndsAt : host.timers.get(name);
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

/** The longest time for which a member waits for a silent holder, or 0 if members wait without end. */
export function findPatienceMs(statuses: readonly Status[]): number {
  return statuses.reduce((ms, { timer }) => {
    const isDeadline = timer?.title === LEASE_TIMER || timer?.title === ELECTION_TIMER;
    return isDeadline ? Math.max(ms, timer.totalMs) : ms;
  }, 0);
}
