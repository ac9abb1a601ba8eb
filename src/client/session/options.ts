/** The options of a session, and their defaults. */

import type { Duration } from '../../model/duration.ts';
import { invalidArgument } from '../../model/errors.ts';
import type { Identity } from '../recipes/authority/authority.ts';
import type { Log } from '../log.ts';
import type { HealthCheck } from './health.ts';
import type { DeadlineGuard } from './watchdog.ts';

export interface SessionOptions {
  /** The time for which the authority keeps the claims of a holder that sends no renewals. Default 10 s. */
  readonly ttl?: Duration | undefined;
  /**
   * The largest difference in speed between the clocks of holder and authority, as a fraction. The deadline
   * is earlier by this fraction of the TTL. Default 0.05.
   */
  readonly drift?: number | undefined;
  readonly health?: HealthCheck | undefined;
  /** The previous session was lost as unhealthy. The new session counts as unhealthy until its first renewal. */
  readonly wasUnhealthy?: boolean | undefined;
  readonly identity: Identity;
  /** Starts a watchdog, which the session stops at its end. */
  readonly startWatchdog?: (() => Promise<DeadlineGuard>) | undefined;
  readonly log: Log;
}

export const TTL_MS_DEFAULT: number = 10_000;
const DRIFT_DEFAULT = 0.05;

export function validateDrift(options: SessionOptions): number {
  const drift = options.drift ?? DRIFT_DEFAULT;
  if (drift >= 0 && drift < 0.5) return drift;
  throw invalidArgument('drift: expected a fraction from 0 to below 0.5');
}
