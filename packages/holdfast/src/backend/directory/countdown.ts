/** Represents a session's remaining TTL in a form that another process can keep counting down. */
import type { Clock } from '../../base/clock.ts';
import type { SessionRequest } from '../contract.ts';

export interface Reading {
  readonly wallMs: number;
  readonly uptimeMs: number;
  readonly boot: string;
}

export interface Countdown extends Reading {
  readonly leftMs: number;
}

export function readClock(clock: Clock): Reading {
  return {
    wallMs: clock.wall(),
    uptimeMs: Math.round(clock.uptime()),
    boot: clock.bootId?.().slice(0, 8) ?? '',
  };
}

/**
 * Returns a session's remaining time. The wall clock may have been changed, so this assumes that as
 * little time as possible has passed.
 *
 * The exception is a session that outlives its process, such as a daily job's cooldown. It has to
 * count time when the machine was off, and only the wall clock shows that.
 */
export function timeLeftMs(since: Countdown, now: Reading, life: SessionRequest['life']): number {
  const wallMs = Math.max(0, now.wallMs - since.wallMs);
  const isSameBoot = now.boot === since.boot && now.uptimeMs >= since.uptimeMs;
  const runningMs = now.uptimeMs - (isSameBoot ? since.uptimeMs : 0);
  const passedMs = life === 'ttl' && !isSameBoot ? wallMs : Math.min(wallMs, runningMs);
  return Math.max(0, since.leftMs - passedMs);
}

/**
 * Returns whether a countdown starts in the future, so it would stall until the clock catches up.
 */
export function isAhead(since: Countdown, now: Reading): boolean {
  return since.wallMs > now.wallMs || since.uptimeMs > now.uptimeMs;
}
