/** The interface for network media, and the most common medium: point-to-point links. */
import type { Random } from '../../../holdfast/src/base/random.ts';

/** The arrival time of a message that is lost. */
export const LOST: number = Number.POSITIVE_INFINITY;

interface Transit {
  readonly from: number;
  readonly to: number;
  readonly bytes: number;
}

/** Describes a message's wait in a queue before it was sent. */
export interface Queueing {
  readonly waitMs: number;
  /**
   * At a switch, how many queued frames were ahead of the message, excluding the one being sent.
   */
  readonly framesAhead?: number;
  /** At a switch, how many queued frames the message overtook. */
  readonly framesBehind?: number;
}

/** A medium's state during one run. The simulator always calls it in time order. */
export interface Network {
  /** Returns when the message arrives, or `LOST`. */
  arrivalMs(transit: Transit, nowMs: number): number;
  /**
   * Reserves a shared channel for one transmission that reaches every member, and returns when that
   * transmission ends. That time is then passed to `arrivalMs`. Only shared media implement this.
   */
  transmit?(bytes: number, nowMs: number): number;
  /** The total time that a shared medium has been in use. */
  busyMs?(): number;
  /** Returns whether the most recent message should be delivered a second time. */
  repeats?(): boolean;
  /** Returns how the most recent message was queued, if this medium has queues. */
  queueing?(): Queueing;
}

/** Makes a fresh network for one run. */
export type Medium = (members: number, random: Random) => Network;

/**
 * Returns how long a message takes, or `LOST`. Any `Law` works as a delay, and `places.ts` has
 * delays that depend on where members are.
 */
export type Delay = (random: Random, transit: Transit, nowMs: number) => number;

export interface Links {
  readonly delayMs: Delay;
  /** The probability that a message is lost. */
  readonly loss?: number;
  /** The probability that a message arrives twice. */
  readonly repetition?: number;
  /**
   * Whether messages on a link can overtake each other. By default, they arrive in order, as with
   * TCP.
   */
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
