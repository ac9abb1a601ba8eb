/**
 * Tracks a lock's tenures. A tenure is the period during which one holder had the lock.
 *
 * Holdfast's own lock requests record when they joined the queue and when they got the lock.
 * Changes that arrive while the console is watching are stamped with the browser's time. If neither
 * time is available, we only know that a tenure was over by the time the next one started, so it's
 * marked as estimated.
 */

import type { LockRequest } from '../../holdfast/src/backend/contract.ts';
import { requesterName } from '../../holdfast/src/client/report/describe-queue.ts';
import type { Token } from '../../holdfast/src/model/token.ts';

export interface Tenure {
  readonly token: Token;
  readonly holder: string;
  /** When the holder joined the lock's queue. */
  readonly sinceMs: number | undefined;
  /** When the holder got the lock. */
  readonly heldSinceMs: number | undefined;
  /** Whether the holder had the lock to itself, rather than sharing it. */
  readonly exclusive: boolean;
  readonly ended: boolean;
  readonly endedMs: number | undefined;
}

const TENURES_MAX = 500;

export class Tenures {
  readonly #tenures = new Map<Token, Tenure>();

  /** The recorded tenures, oldest first. */
  get all(): readonly Tenure[] {
    return [...this.#tenures.values()];
  }

  /**
   * Records who holds the lock now. `atMs` is when the holders changed, or `undefined` if the
   * console didn't see that happen.
   */
  observe(holders: readonly LockRequest[], atMs: number | undefined): void {
    const tenures = this.#tenures;
    for (const lockRequest of holders) {
      const { token, sinceMs, mode } = lockRequest;
      const known = tenures.get(token);
      const heldSinceMs = lockRequest.heldSinceMs ?? (known ? known.heldSinceMs : atMs);
      tenures.set(token, {
        token,
        holder: requesterName(lockRequest),
        sinceMs,
        heldSinceMs,
        exclusive: mode === 'exclusive',
        ended: false,
        endedMs: undefined,
      });
    }
    const held = new Set(holders.map(({ token }) => token));
    for (const [token, tenure] of tenures) {
      if (held.has(token)) continue;
      if (tenures.size > TENURES_MAX) tenures.delete(token);
      else if (!tenure.ended) tenures.set(token, { ...tenure, ended: true, endedMs: atMs });
    }
  }
}

/** The time range that the timeline draws for one tenure. */
export interface Bar {
  readonly tenure: Tenure;
  /** The earliest time that the tenure could have started, or `-Infinity` if there's no bound. */
  readonly fromMs: number;
  readonly toMs: number;
  /** Whether the tenure may have started after `fromMs` or finished before `toMs`. */
  readonly estimated: boolean;
}

/**
 * Turns tenures into bars. If a tenure's start or end is unknown, its bar covers the longest time
 * that the tenure could have lasted.
 */
export function bars(tenures: readonly Tenure[], nowMs: number): Bar[] {
  const latest = latestEnds(tenures, nowMs);
  let lastMs = Number.NEGATIVE_INFINITY;
  return tenures.map((tenure, i): Bar => {
    const { exclusive, heldSinceMs, endedMs, ended } = tenure;
    const fromMs = heldSinceMs ?? (exclusive ? lastMs : Number.NEGATIVE_INFINITY);
    const toMs = Math.max(fromMs, Math.min(endedMs ?? nowMs, latest[i]!));
    if (exclusive) lastMs = endedMs ?? heldSinceMs ?? lastMs;
    return {
      tenure,
      fromMs,
      toMs,
      estimated: heldSinceMs === undefined || (ended && endedMs === undefined),
    };
  });
}

/**
 * Returns the latest time that each tenure could have ended. An exclusive tenure must have ended
 * before the next exclusive one began.
 */
function latestEnds(tenures: readonly Tenure[], nowMs: number): number[] {
  let nextMs = nowMs;
  const ends = tenures.toReversed().map(({ exclusive, ended, heldSinceMs, endedMs }) => {
    const end = exclusive && ended ? nextMs : nowMs;
    if (exclusive) nextMs = heldSinceMs ?? endedMs ?? nextMs;
    return end;
  });
  return ends.reverse();
}

/** The edges of a bar, as percentages of the timeline's width. */
export interface Extent {
  readonly left: number;
  readonly right: number;
}

/** A bar's minimum width in percent, so that a short tenure is still visible if there's room. */
const WIDTH_MIN = 0.3;

/**
 * Positions the bars so that none overlaps an exclusive holder's bar. Timestamps can be skewed or
 * missing, but the order of the holders is certain, so we trim the bars to fit that order.
 */
export function layOut(all: readonly Bar[], at: (ms: number) => number): Extent[] {
  const next = { any: 100, exclusive: 100 };
  const extents = all.toReversed().map(({ tenure: { exclusive }, fromMs, toMs }) => {
    const right = Math.min(
      Math.max(at(toMs), at(fromMs) + WIDTH_MIN),
      exclusive ? next.any : next.exclusive,
    );
    const left = Math.min(at(fromMs), right);
    next.any = Math.min(next.any, left);
    if (exclusive) next.exclusive = left;
    return { left, right };
  });
  return extents.reverse();
}
