/** One moment of a run, as the stage shows it. */
import { allMembers, type Link } from '../../../simulator/src/machine.ts';
import { toPlayed } from './pace.ts';
import { MEMBERS_MAX, type Picture } from './picture.ts';
import type { Recording } from './recording.ts';
import { countUntil, findLatest } from './search.ts';
import { type Status, VOTE_TIMER } from './statuses.ts';

type State = Picture['periods'][number]['state'] | 'cut';

export interface MemberNow {
  readonly states: readonly State[];
  /** The member's fencing token, if it believes that it holds the lock. */
  readonly token: number | undefined;
  readonly status: Status | undefined;
  /** The time left on the member's timer, according to its own clock. */
  readonly leftMs: number | undefined;
}

interface Moment {
  readonly members: readonly MemberNow[];
  /** Each member's side of a partition. Members outside the largest side count as cut off. */
  readonly sides: readonly number[];
  readonly largestSide: number;
}

export function findMoment(picture: Picture, atMs: number): Moment {
  const partitions = picture.faults.filter((fault) => fault.type === 'partition');
  const groups = partitions.findLast((fault) => fault.atMs <= atMs)?.groups ?? [];
  const sides = allMembers({ members: picture.statuses.length }).map((id) =>
    groups.findIndex((group) => group.includes(id)),
  );
  const [largest] = groupBySide(sides).sort((a, b) => b.length - a.length);
  const largestSide = sides[largest![0]!]!;
  const present = picture.periods.filter(
    ({ fromMs, toMs }) => fromMs <= atMs && (atMs < toMs || toMs === picture.endMs),
  );
  const members = sides.map((side, member): MemberNow => {
    const own = present.filter((period) => period.member === member);
    const states: State[] = own.map(({ state }) => state);
    if (side !== largestSide) states.push('cut');
    const token = own.find(({ state }) => state === 'holds')?.token;
    if (states.includes('crashed')) return { states, token, status: undefined, leftMs: undefined };
    return { states, token, ...readStatus(picture, member, atMs) };
  });
  return { members, sides, largestSide };
}

function readStatus(
  picture: Picture,
  member: number,
  atMs: number,
): Pick<MemberNow, 'status' | 'leftMs'> {
  const status = findLatest(picture.statuses[member]!, atMs);
  if (!status?.timer) return { status, leftMs: undefined };
  // While a clock is stopped, its timers only start counting down again when it resumes.
  const clockMs = picture.faults.reduce((ms, fault) => {
    const stops = fault.type === 'pause' && fault.clock === 'stops' && fault.member === member;
    return stops && fault.atMs <= atMs ? Math.max(ms, fault.atMs + fault.forMs) : ms;
  }, atMs);
  const leftMs = Math.max(0, status.timer.dueMs - clockMs);
  if (leftMs > 0 || status.timer.title !== VOTE_TIMER) return { status, leftMs };
  return { status: { ...status, votedFor: undefined, timer: undefined }, leftMs: undefined };
}

/** The minimum time to animate a message or a write. A faster one could pass between two frames. */
const FLIGHT_PLAYED_MS_MIN = 450;

/**
 * Returns how far a message or a write has traveled, from 0 when it's sent to 1 when it arrives.
 */
export function findProgress(
  { pace }: Recording,
  [fromMs, toMs]: readonly [number, number],
  atMs: number,
): number {
  const start = toPlayed(pace, fromMs);
  return (
    (toPlayed(pace, atMs) - start) / Math.max(toPlayed(pace, toMs) - start, FLIGHT_PLAYED_MS_MIN)
  );
}

export interface Flight {
  readonly from: number;
  readonly to: number;
  readonly part: number;
  readonly kind: 'message' | 'vote' | 'grant' | 'lost';
}

const KINDS: Readonly<Record<string, Flight['kind']>> = {
  TOKEN: 'grant',
  PRIVILEGE: 'grant',
  GRANT: 'grant',
  VOTE: 'vote',
  ACCEPTED: 'vote',
};

/** The stage only looks at this many recent messages to find the ones in flight. */
const FLIGHTS_MAX = 400;

/**
 * Returns the messages that are in flight. With `isExact`, they move at their simulated speed, even
 * if that's too fast to see.
 */
export function findFlights(recording: Recording, nowMs: number, isExact: boolean): Flight[] {
  const sent = countUntil(recording.messages, nowMs, ({ atMs }) => atMs);
  return recording.messages
    .slice(Math.max(0, sent - FLIGHTS_MAX), sent)
    .flatMap(({ departsAtMs: atMs, arrivesAtMs, from, to, type }): Flight[] => {
      if (atMs > nowMs) return [];
      const isLost = arrivesAtMs === Number.POSITIVE_INFINITY;
      const kind = isLost ? 'lost' : (KINDS[type] ?? 'message');
      // Never slow down a message that passes the lock on, or the lock would seem to be in several
      // places at once.
      if (kind === 'grant' && nowMs >= arrivesAtMs) return [];
      const part =
        kind === 'grant' || (isExact && !isLost)
          ? (nowMs - atMs) / (arrivesAtMs - atMs)
          : findProgress(recording, [atMs, isLost ? atMs : arrivesAtMs], nowMs);
      return part < 1 ? [{ from, to, kind, part: isLost ? part / 2 : part }] : [];
    });
}

/** The pairs of members that exchange messages during the run. */
export function findPairs({ messages }: Picture): Link[] {
  const pairs = new Map<number, Link>();
  for (const { from, to } of messages) {
    const [low, high] = [Math.min(from, to), Math.max(from, to)];
    pairs.set(low * MEMBERS_MAX + high, [low, high]);
  }
  return [...pairs.values()];
}

/**
 * Cuts a member off from the largest side of the network, or reconnects it if it's already cut off.
 * Returns the partition's new groups.
 */
export function toggleCut({ sides, largestSide }: Moment, member: number): number[][] {
  const side = sides[member] === largestSide ? sides.length : largestSide;
  const groups = groupBySide(sides.with(member, side));
  return groups.length > 1 ? groups : [];
}

function groupBySide(sides: readonly number[]): number[][] {
  return [...new Set(sides)].map((side) => [...sides.keys()].filter((id) => sides[id] === side));
}
