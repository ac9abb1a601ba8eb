/** What the advisor asks about a system, and how the simulator reproduces it. */
import { type Random, seededRandom } from '../../../holdfast/src/base/random.ts';
import type { KnownAlgorithm } from '../catalog.ts';
import { constant, uniform } from '../world/laws.ts';
import { LOST, links, type Medium } from '../world/network.ts';
import { airTimeMs, directedAntennas, sharedChannel } from '../world/radio.ts';
import type { Fault, Setup } from '../world/setup.ts';

/**
 * The faults that a situation can include. With `leave`, members disappear permanently, except for
 * the first three.
 */
export const TROUBLES = ['crash', 'pause', 'sleep', 'partition', 'loss', 'leave'] as const;
export type Trouble = (typeof TROUBLES)[number];

/**
 * The kinds of network. On `radio`, one transmission reaches every member. With `antenna`, a member
 * can only reach one other member at a time.
 */
export const MEDIA = ['links', 'radio', 'antenna'] as const;

export const LOADS = ['light', 'saturated'] as const;
export const MEMBERS_MAX = 10_000;

/**
 * The kinds of resource. `rows` means that the task fits in one short transaction, and `postgres`
 * means that it takes longer or needs several transactions.
 */
export const RESOURCES = ['service', 'postgres', 'redis', 'rows'] as const;

export interface Situation {
  /** The size of the group, from 2 to `MEMBERS_MAX`. */
  readonly members: number;
  /** The one-way message delay. On a radio, it's the time to transmit 16 bytes. */
  readonly delayMs: number;
  readonly medium: (typeof MEDIA)[number];
  /**
   * Whether members rarely want the lock at the same time (`light`), or always do (`saturated`).
   */
  readonly load: (typeof LOADS)[number];
  readonly troubles: readonly Trouble[];
  /** The kind of resource that the lock holder writes to. */
  readonly resource: (typeof RESOURCES)[number];
  /** How many members may be Byzantine. */
  readonly liars: number;
  /**
   * Whether the resource can reject a fencing token that's lower than the highest one it has seen.
   */
  readonly checksTokens: boolean;
}

/** The default situation, which the advisor uses for anything that the user doesn't specify. */
export const USUAL: Situation = {
  members: 5,
  delayMs: 10,
  medium: 'links',
  load: 'light',
  troubles: ['crash', 'pause', 'partition'],
  resource: 'service',
  liars: 0,
  checksTokens: true,
};

export function needsMajority({ troubles }: Situation): boolean {
  return troubles.includes('crash') || troubles.includes('partition');
}

export function needsThirdMember(situation: Situation): boolean {
  return situation.members === 2 && needsMajority(situation);
}

/** Returns a timeout that's longer than any response takes when nothing fails. */
export function patienceMs({ members, delayMs, medium }: Situation): number {
  return delayMs * (medium === 'links' ? 4 : 8 * members);
}

const MESSAGE_BYTES = 16;

export function mediumOf({ delayMs, medium }: Situation, loss = 0): Medium {
  if (medium === 'antenna') return lossy(directedAntennas({ delayMs, antennas: 1 }), loss);
  if (medium === 'links') return links({ delayMs: constant(delayMs), loss });
  const kilobitsPerSecond = airTimeMs({ kilobitsPerSecond: 1 }, MESSAGE_BYTES) / delayMs;
  return sharedChannel({ kilobitsPerSecond, loss });
}

function lossy(medium: Medium, loss: number): Medium {
  return (members, random) => {
    const network = medium(members, random);
    return {
      arrivalMs: (transit, nowMs) =>
        loss > 0 && random.chance(loss) ? LOST : network.arrivalMs(transit, nowMs),
    };
  };
}

/**
 * How long a run's faults last, and how long members then get to recover, in units of `patienceMs`.
 */
const FAULTS = 90;
export const RECOVERY = 80;

/**
 * Sets up a run with the situation's faults at random times. Up to three members request the lock.
 */
export function setupWithFaults(entry: KnownAlgorithm, situation: Situation, seed: number): Setup {
  const { members, troubles, checksTokens } = situation;
  const random = seededRandom(seed);
  const unitMs = patienceMs(situation);
  return {
    algorithm: entry.make(unitMs, members),
    members,
    medium: mediumOf(situation, troubles.includes('loss') ? 0.02 : 0),
    workload: {
      requests: 'each-member',
      requesters: requestersOf(members),
      // Keep the lock busy nearly all the time, so that pauses are likely to hit a holder.
      thinkMs: uniform(0, unitMs / 2),
      holdMs: uniform(unitMs / 2, 1.5 * unitMs),
    },
    resource: { delayMs: constant(situation.delayMs), checksTokens },
    seed,
    faults: troubles.flatMap((trouble) => makeFaults(trouble, { members, unitMs, seed }, random)),
  };
}

export function faultsEndMs(situation: Situation): number {
  return FAULTS * patienceMs(situation);
}

const PAUSES = 6;

/**
 * Picks the highest-numbered members, because some algorithms give the lowest ones special roles.
 */
function requestersOf(members: number): number[] {
  return Array.from({ length: Math.min(members, 3) }, (_, i) => members - 1 - i);
}

interface Extent {
  readonly members: number;
  readonly unitMs: number;
  readonly seed: number;
}

function makeFaults(trouble: Trouble, { members, unitMs, seed }: Extent, random: Random): Fault[] {
  const atMs = (10 + 5 * random.next()) * unitMs;
  const everyone = Array.from({ length: members }, (_, id) => id);
  switch (trouble) {
    case 'loss':
      return [];
    case 'crash':
      // Each seed crashes a different member, which never restarts.
      return [{ atMs, type: 'crash', member: seed % members }];
    case 'leave':
      return everyone
        .filter((member) => member > 2 && member % 4 === seed % 4)
        .map((member) => ({ atMs, type: 'crash', member }));
    case 'partition':
      return [
        { atMs, type: 'partition', groups: [everyone.filter((id) => id % 3 === seed % 3)] },
        { atMs: FAULTS * unitMs, type: 'partition', groups: [] },
      ];
    default:
      // Pause members one at a time, so that the rest of the group keeps working.
      return Array.from({ length: PAUSES }, (_, i) => ({
        atMs: atMs + 12 * i * unitMs,
        type: 'pause',
        member: random.pick(requestersOf(members)),
        forMs: 10 * unitMs,
        clock: trouble === 'sleep' ? 'stops' : 'runs',
      }));
  }
}
