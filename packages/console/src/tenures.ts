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
  /** When it joined the queue. */
  readonly sinceMs: number | undefined;
  /** When it became the holder. */
  readonly heldSinceMs: number | undefined;
  /** No other lock request can hold at the same time. */
  readonly exclusive: boolean;
  readonly ended: boolean;
  readonly endedMs: number | undefined;
}

const TENURES_MAX = 500;

export class Tenures {
  readonly #tenures = new Map<Token, Tenure>();

  /** Oldest first. */
  get all(): readonly Tenure[] {
    return [...this.#tenures.values()];
  }

  /** `atMs` is undefined if the console did not see the change happen. */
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

/** A tenure as a stretch of time. */
export interface Bar {
  readonly tenure: Tenure;
  /** Minus infinity if no earlier time is known. */
  readonly fromMs: number;
  readonly toMs: number;
  /** Whether the tenure may have started after `fromMs` or finished before `toMs`. */
  readonly estimated: boolean;
}

/** Where the beginning or end of a tenure is unknown, its bar is as long as the tenure can have been. */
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

/** The latest possible end of each tenure. An exclusive one ended before the next exclusive one began. */
function latestEnds(tenures: readonly Tenure[], nowMs: number): number[] {
  let nextMs = nowMs;
  const ends = tenures.toReversed().map(({ exclusive, ended, heldSinceMs, endedMs }) => {
    const end = exclusive && ended ? nextMs : nowMs;
    if (exclusive) nextMs = heldSinceMs ?? endedMs ?? nextMs;
    return end;
  });
  return ends.reverse();
}

/** In percent of the width. */
export interface Extent {
  readonly left: number;
  readonly right: number;
}

/** Keeps a short tenure visible, where there is room. */
const WIDTH_MIN = 0.3;

/** Clocks differ and times may be unknown, but the order of holders is certain. So no bar overlaps an exclusive one. */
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
