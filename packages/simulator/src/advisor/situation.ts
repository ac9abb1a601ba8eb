/** What the advisor asks about a system, and how the simulator reproduces it. */
import { type Random, seededRandom } from '../../../holdfast/src/base/random.ts';
import type { KnownAlgorithm } from '../catalog.ts';
import { constant, uniform } from '../world/laws.ts';
import { LOST, links, type Medium } from '../world/network.ts';
import { airTimeMs, directedAntennas, sharedChannel } from '../world/radio.ts';
import type { Fault, Setup } from '../world/setup.ts';

/** `leave`: members disappear for good at any time, but never the first three. */
export const TROUBLES = ['crash', 'pause', 'sleep', 'partition', 'loss', 'leave'] as const;
export type Trouble = (typeof TROUBLES)[number];

/** `radio`: one transmission reaches all members. `antenna`: a member reaches one other member at a time. */
export const MEDIA = ['links', 'radio', 'antenna'] as const;

export const LOADS = ['light', 'saturated'] as const;
export const MEMBERS_MAX = 10_000;

/** `rows`: the work fits into one short transaction. `postgres`: it takes longer, or several. */
export const RESOURCES = ['service', 'postgres', 'redis', 'rows'] as const;

export interface Situation {
  /** From 2 to `MEMBERS_MAX`. */
  readonly members: number;
  /** How long a message takes. On the radio, the time of a transmission of 16 bytes. */
  readonly delayMs: number;
  readonly medium: (typeof MEDIA)[number];
  /** Whether members seldom ask at the same time, or all the time. */
  readonly load: (typeof LOADS)[number];
  readonly troubles: readonly Trouble[];
  /** What the holder changes. */
  readonly resource: (typeof RESOURCES)[number];
  /** How many members may lie. */
  readonly liars: number;
  /** Whether the resource can compare the token of a request with the highest one that it has seen. */
  readonly checksTokens: boolean;
}

/** What the advisor assumes if nothing else is said. */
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

/** Longer than any member waits for an answer while nothing fails. */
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

/** In units of the patience: how long the faults of a run last, and how long the members have to recover. */
const FAULTS = 90;
export const RECOVERY = 80;

/** A run with the troubles of the situation, at random times. Up to three members ask for the lock. */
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
      // Nearly always one of them holds the lock, so that pauses meet a holder.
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

/** The last ones, because the first ones have special tasks in some algorithms. */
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
      // Each member in turn, and it stays away.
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
      // One after the other, so that the rest of the group goes on.
      return Array.from({ length: PAUSES }, (_, i) => ({
        atMs: atMs + 12 * i * unitMs,
        type: 'pause',
        member: random.pick(requestersOf(members)),
        forMs: 10 * unitMs,
        clock: trouble === 'sleep' ? 'stops' : 'runs',
      }));
  }
}
