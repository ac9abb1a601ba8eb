/** One moment of a run, as the map of the world shows it. */
import { allMembers, type Link } from '../../../lab/src/machine.ts';
import type { Picture } from './picture.ts';

type State = Picture['periods'][number]['state'] | 'cut';

interface Flight {
  readonly from: number;
  readonly to: number;
  /** How much of the way is behind it, from 0 to 1. */
  readonly part: number;
  readonly kind: 'message' | 'grant' | 'lost';
}

interface Moment {
  readonly states: readonly (readonly State[])[];
  /** Each member's side of a partition. Members outside the largest side count as cut off. */
  readonly sides: readonly number[];
  readonly largestSide: number;
  readonly flights: readonly Flight[];
  /** Only if the algorithm keeps links of its own. */
  readonly links: readonly Link[] | undefined;
}

interface View {
  readonly atMs: number;
  readonly members: number;
  /** Faster messages are slowed down to this, or they would pass between two frames. */
  readonly flightMsMin: number;
}

const GRANTS = ['TOKEN', 'PRIVILEGE', 'GRANT'];

export function findMoment(picture: Picture, view: View): Moment {
  const { atMs } = view;
  const partitions = picture.faults.filter((fault) => fault.type === 'partition');
  const groups = partitions.findLast((fault) => fault.atMs <= atMs)?.groups ?? [];
  const sides = allMembers(view).map((id) => groups.findIndex((group) => group.includes(id)));
  const [largest] = groupBySide(sides).sort((a, b) => b.length - a.length);
  const largestSide = sides[largest![0]!]!;
  const states = sides.map((side): State[] => (side === largestSide ? [] : ['cut']));
  for (const { member, state, fromMs, toMs } of picture.periods) {
    if (fromMs <= atMs && (atMs < toMs || toMs === picture.endMs)) states[member]?.push(state);
  }
  const links = picture.messages.findLast((sent) => sent.links && sent.atMs <= atMs)?.links;
  return { states, sides, largestSide, links, flights: findFlights(picture, view) };
}

function findFlights({ messages }: Picture, { atMs: nowMs, flightMsMin }: View): Flight[] {
  const flights: Flight[] = [];
  for (const { atMs, arrivesAtMs, from, to, type } of messages) {
    if (atMs > nowMs) break;
    const isLost = arrivesAtMs === Number.POSITIVE_INFINITY;
    const kind = isLost ? 'lost' : GRANTS.includes(type) ? 'grant' : 'message';
    const takesMs = isLost ? 0 : arrivesAtMs - atMs;
    // A token that is slowed down would be in several places at once.
    const part = (nowMs - atMs) / (kind === 'grant' ? takesMs : Math.max(takesMs, flightMsMin));
    if (part < 1) flights.push({ from, to, kind, part: isLost ? part / 2 : part });
  }
  return flights;
}

/** The pairs among the first `count` members that exchange messages during the run. */
export function findPairs({ messages }: Picture, count: number): Link[] {
  const pairs = new Map<number, Link>();
  for (const { from, to } of messages) {
    const [low, high] = [Math.min(from, to), Math.max(from, to)];
    if (high < count) pairs.set(low * count + high, [low, high]);
  }
  return [...pairs.values()];
}

/** The groups of a partition after a member has left the largest side, or has returned to it. */
export function toggleCut({ sides, largestSide }: Moment, member: number): number[][] {
  const side = sides[member] === largestSide ? sides.length : largestSide;
  const groups = groupBySide(sides.with(member, side));
  return groups.length > 1 ? groups : [];
}

function groupBySide(sides: readonly number[]): number[][] {
  return [...new Set(sides)].map((side) => [...sides.keys()].filter((id) => sides[id] === side));
}
