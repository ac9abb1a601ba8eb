/** The user's check of whether this process should hold anything. */
import type { Clock } from '../../base/clock.ts';
import type { Duration } from '../../model/duration.ts';
import { withTimeout } from '../limits.ts';

/** Runs before each renewal. After a failed check, the process renews no lease and takes no grant, so that another can take over. */
export interface HealthCheck {
  /** The lease is not renewed if this returns false, rejects, or does not settle in time. */
  readonly healthy?: (() => boolean | Promise<boolean>) | undefined;
  /** The lease is not renewed while timers fire later than this. */
  readonly loopLag?: Duration | undefined;
}

/** A health check may take the TTL divided by this. */
const CHECK_FRACTION = 6;

/** A check that hangs counts as failed. */
export async function isHealthy(
  clock: Clock,
  health: HealthCheck | undefined,
  ttlMs: number,
): Promise<boolean> {
  const { healthy } = health ?? {};
  if (!healthy) return true;
  const check = (async () => await healthy())();
  return (await withTimeout(clock, check, ttlMs / CHECK_FRACTION).catch(() => false)) ?? false;
}
