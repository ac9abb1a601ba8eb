/** The time that a session has left, in a form that another process can continue. */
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
 * Counts the shortest time that can have passed, because the wall clock may have been changed. But a session that
 * outlives processes, such as the cooldown of a daily job, must count the time that the machine was off, which only
 * the wall clock shows.
 */
export function timeLeftMs(since: Countdown, now: Reading, life: SessionRequest['life']): number {
  const wallMs = Math.max(0, now.wallMs - since.wallMs);
  const isSameBoot = now.boot === since.boot && now.uptimeMs >= since.uptimeMs;
  const runningMs = now.uptimeMs - (isSameBoot ? since.uptimeMs : 0);
  const passedMs = life === 'ttl' && !isSameBoot ? wallMs : Math.min(wallMs, runningMs);
  return Math.max(0, since.leftMs - passedMs);
}

/** Such a countdown would stand still until the clock has caught up. */
export function isAhead(since: Countdown, now: Reading): boolean {
  return since.wallMs > now.wallMs || since.uptimeMs > now.uptimeMs;
}
