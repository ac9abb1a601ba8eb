/** Radio media: one shared channel, or directional antennas that reach a few members at a time. */
import type { Medium } from './network.ts';

export interface Channel {
  readonly kilobitsPerSecond: number;
  /** The overhead per frame. Defaults to IEEE 802.15.4's preamble, header, and checksum. */
  readonly overheadBytes?: number;
}

export function airTimeMs(
  { kilobitsPerSecond, overheadBytes = 17 }: Channel,
  bytes: number,
): number {
  return ((overheadBytes + bytes) * 8) / kilobitsPerSecond;
}

/**
 * A radio channel where one transmission reaches every member. Senders wait until the channel is
 * free.
 */
export function sharedChannel(channel: Channel): Medium {
  return () => {
    let freeMs = 0;
    let idleMs = 0;
    return {
      busyMs: () => freeMs - idleMs,
      transmit(bytes, nowMs) {
        idleMs += Math.max(0, nowMs - freeMs);
        freeMs = Math.max(freeMs, nowMs) + airTimeMs(channel, bytes);
        return freeMs;
      },
      arrivalMs: (_transit, sentMs) => sentMs,
    };
  };
}

export interface Antennas {
  readonly delayMs: number;
  /** How many other members one member can be in contact with at a time. */
  readonly antennas: number;
}

/**
 * Directional antennas, like the ones used between planets. A member points an antenna at the
 * receiver and keeps it there for a round trip to pick up the response. Other messages wait for a
 * free antenna.
 */
export function directedAntennas({ delayMs, antennas }: Antennas): Medium {
  return (members) => {
    const freeMs = Array.from({ length: members }, () => new Array<number>(antennas).fill(0));
    /** For each pair of members, when their current contact ends. */
    const contactMs = new Float64Array(members * members);
    const departureMs = (from: number, to: number, nowMs: number): number => {
      const pair = Math.min(from, to) * members + Math.max(from, to);
      if (nowMs <= contactMs[pair]!) return Math.max(nowMs, contactMs[pair]! - 2 * delayMs);
      const own = freeMs[from]!;
      const first = own.indexOf(Math.min(...own));
      const startMs = Math.max(own[first]!, nowMs);
      own[first] = startMs + 2 * delayMs;
      contactMs[pair] = own[first]!;
      return startMs;
    };
    let waitMs = 0;
    return {
      arrivalMs({ from, to }, nowMs) {
        const startMs = departureMs(from, to, nowMs);
        waitMs = startMs - nowMs;
        return startMs + delayMs;
      },
      queueing: () => ({ waitMs }),
    };
  };
}
