/** The interface for network media, and the most common medium: point-to-point links. */
import type { Random } from '../../../holdfast/src/base/random.ts';

/** The arrival time of a message that is lost. */
export const LOST: number = Number.POSITIVE_INFINITY;

interface Transit {
  readonly from: number;
  readonly to: number;
  readonly bytes: number;
}

/** How a message waited before it could leave. */
export interface Queueing {
  readonly waitMs: number;
  /** At a switch: the queued frames that go before it, not counting the one being sent. */
  readonly framesAhead?: number;
  /** At a switch: the queued frames that it overtakes. */
  readonly framesBehind?: number;
}

/** The state of a medium during one run. The simulator asks in the order of time. */
export interface Network {
  /** Returns when the message arrives, or `LOST`. */
  arrivalMs(transit: Transit, nowMs: number): number;
  /**
   * Only for a shared medium, on which one transmission reaches all members: takes the channel, and returns when the
   * transmission ends. `arrivalMs` then gets that time.
   */
  transmit?(bytes: number, nowMs: number): number;
  /** For how long the shared medium has been in use. */
  busyMs?(): number;
  /** Whether the message that was sent last arrives a second time, at another moment. */
  repeats?(): boolean;
  /** How the last message that was sent had to wait, on a medium with queues. */
  queueing?(): Queueing;
}

/** Makes a fresh network for one run. */
export type Medium = (members: number, random: Random) => Network;

/** How long a message travels, or `LOST`. Every `Law` is one; `places.ts` has others, which depend on where members are. */
export type Delay = (random: Random, transit: Transit, nowMs: number) => number;

export interface Links {
  readonly delayMs: Delay;
  /** The probability that a message is lost. */
  readonly loss?: number;
  /** The probability that a message arrives twice. */
  readonly repetition?: number;
  /** Whether messages of a link may overtake each other. By default they arrive in order, as over TCP. */
  readonly canReorder?: boolean;
}

export function links({ delayMs, loss = 0, repetition = 0, canReorder = false }: Links): Medium {
  return (members, random) => {
    const lastArrivals = new Float64Array(canReorder ? 0 : members * members);
    return {
      arrivalMs(transit, nowMs) {
        if (loss > 0 && random.chance(loss)) return LOST;
        const arrivalMs = nowMs + delayMs(random, transit, nowMs);
        if (canReorder || arrivalMs === LOST) return arrivalMs;
        const link = transit.from * members + transit.to;
        lastArrivals[link] = Math.max(lastArrivals[link]!, arrivalMs);
        return lastArrivals[link]!;
      },
      repeats: () => repetition > 0 && random.chance(repetition),
    };
  };
}
