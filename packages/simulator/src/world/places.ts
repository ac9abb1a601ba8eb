/** Models members' positions and movement, which determine message delays and who's in range. */
import { seededRandom } from '../../../holdfast/src/base/random.ts';
import type { Link } from '../machine.ts';
import type { Delay } from './network.ts';

/** A position, in meters. */
type Place = readonly [x: number, y: number];

/** Returns a member's position at a given time. */
export type Places = (member: number, nowMs: number) => Place;

const LIGHT_METERS_PER_MS = 299_792.458;

function distance([x, y]: Place, [otherX, otherY]: Place): number {
  return Math.hypot(x - otherX, y - otherY);
}

/**
 * Returns a delay that's the time light takes from the sender to the receiver's current position.
 */
export function lightTime(places: Places): Delay {
  return (_, { from, to }, nowMs) =>
    distance(places(from, nowMs), places(to, nowMs)) / LIGHT_METERS_PER_MS;
}

/** A square in which members move. Messages between members that are out of range are lost. */
export interface Area {
  readonly places: Places;
  readonly sideMeters: number;
  readonly rangeMeters: number;
}

export function isInRange({ places, rangeMeters }: Area, [from, to]: Link, nowMs: number): boolean {
  return distance(places(from, nowMs), places(to, nowMs)) <= rangeMeters;
}

export interface Walks {
  readonly members: number;
  /** The side of the square in which members move. */
  readonly sideMeters: number;
  readonly metersPerSecond: number;
  readonly seed: number;
}

interface Leg {
  readonly from: Place;
  readonly to: Place;
  readonly startMs: number;
  readonly endMs: number;
}

/** Moves each member to one random destination after another (the random waypoint model). */
export function randomWalks({ members, sideMeters, metersPerSecond, seed }: Walks): Places {
  const random = seededRandom(seed);
  const walks = Array.from({ length: members }, () => {
    const own = random.fork();
    const anywhere = (): Place => [own.next() * sideMeters, own.next() * sideMeters];
    const legFrom = (from: Place, startMs: number): Leg => {
      const to = anywhere();
      return { from, to, startMs, endMs: startMs + (distance(from, to) / metersPerSecond) * 1_000 };
    };
    return { legs: [legFrom(anywhere(), 0)], legFrom };
  });
  return (member, nowMs) => {
    const { legs, legFrom } = walks[member]!;
    for (let last = legs.at(-1)!; last.endMs < nowMs; last = legs.at(-1)!) {
      legs.push(legFrom(last.to, last.endMs));
    }
    const { from, to, startMs, endMs } = legs.findLast((leg) => leg.startMs <= nowMs)!;
    const part = (nowMs - startMs) / (endMs - startMs);
    return [from[0] + (to[0] - from[0]) * part, from[1] + (to[1] - from[1]) * part];
  };
}
