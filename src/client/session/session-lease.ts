/** Grants and revokes the leases of sessions. */

import { inBackground } from '../../base/clock.ts';
import { ConcurrencyLimit } from '../../model/concurrency-limit.ts';
import type { LeaseGrant } from '../../kv/model/lease.ts';
import type { Header, LeaseId } from '../../kv/model/transaction.ts';
import {
  ANSWER_MS_MAX,
  type Authority,
  noAnswerError,
  retryUntilAnswered,
} from '../recipes/authority/authority.ts';
import { readNameIfAllowed } from '../../kv/authority-name.ts';
import { Interruption, withTimeout } from '../limits.ts';
import type { Log } from '../log.ts';

/** Without an answer for this long, revoked leases are left to expire. */
const REVOCATION_MS_MAX = 1_000;

export interface OpenedLease {
  readonly grant: LeaseGrant;
  readonly sentAtMs: number;
  readonly authorityName: string | undefined;
}

export async function openLease(
  authority: Authority,
  ttlMs: number,
  log: Log,
): Promise<OpenedLease> {
  const sentAtMs = authority.clock.now();
  const [grant, authorityName] = await Promise.all([
    grantLease(authority, ttlMs),
    readNameIfAllowed(authority, log),
  ]);
  return { grant, sentAtMs, authorityName };
}

/**
 * Grants a lease whose id the authority chooses. So a copy of the request that arrives late cannot recreate a
 * lease that has ended, in which late copies of writes would be applied. It creates a lease that expires unused.
 */
export async function grantLease({ clock, engine }: Authority, ttlMs: number): Promise<LeaseGrant> {
  const granting = engine.grantLease({ ttlMs });
  const grant = await withTimeout(clock, granting, Math.min(ANSWER_MS_MAX, ttlMs / 2));
  if (!grant) throw noAnswerError();
  return grant;
}

/** Repeats lost requests. Otherwise the locks would stay taken until the leases expire. */
export async function revokeLeases(
  authority: Authority,
  leases: readonly Promise<LeaseId>[],
): Promise<void> {
  const limit = new Interruption().limit(authority.clock, { wait: REVOCATION_MS_MAX });
  // These requests must not wait behind other calls.
  const allAtOnce = new ConcurrencyLimit(leases.length);
  const revoke = (id: LeaseId): Promise<Header> =>
    retryUntilAnswered(authority, () => authority.engine.revokeLease(id), limit, allAtOnce);
  await Promise.allSettled(leases.map((lease) => limit.race(lease).then(revoke)));
  limit.dispose();
}

/**
 * Revokes a lease whose claim no process can use. During an outage, retries until the TTL has passed, even if the
 * client has closed meanwhile. Does not keep the process running.
 */
export async function revokeUntilAnswered(
  { engine, clock, random }: Authority,
  { id, ttlMs }: Pick<LeaseGrant, 'id' | 'ttlMs'>,
): Promise<void> {
  const background = { clock: inBackground(clock), random };
  const limit = new Interruption().limit(background.clock, { wait: ttlMs });
  await retryUntilAnswered(background, () => engine.revokeLease(id), limit).catch(() => {});
  limit.dispose();
}
