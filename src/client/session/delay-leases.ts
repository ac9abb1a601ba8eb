/**
 * The leases of lock-delays. They outlive the lease of their session by at least the delay.
 *
 * Each one is renewed just before the lease of the session, and its TTL is longer by a further third of the
 * session's TTL. So the difference never falls below the delay.
 */
import { HoldfastError } from '../../model/errors.ts';
import type { LeaseId } from '../../kv/model/transaction.ts';
import type { Authority } from '../recipes/authority/authority.ts';
import { grantLease } from './session-lease.ts';

/** The id is absent until the lease is granted. */
type DelayLease = { readonly granting: Promise<LeaseId>; id?: LeaseId };

export class DelayLeases {
  readonly #authority: Authority;
  readonly #sessionTtlMs: number;
  readonly #byDelay = new Map<number, DelayLease>();

  constructor(authority: Authority, sessionTtlMs: number) {
    this.#authority = authority;
    this.#sessionTtlMs = sessionTtlMs;
  }

  /** Returns the lease for this delay, and grants it if there is none. */
  get(delayMs: number): Promise<LeaseId> {
    const present = this.#byDelay.get(delayMs);
    if (present) return present.granting;
    const ttlMs = Math.ceil(this.#sessionTtlMs * (4 / 3) + delayMs);
    const granting = grantLease(this.#authority, ttlMs).then(({ id }) => {
      lease.id = id;
      return id;
    });
    const lease: DelayLease = { granting };
    granting.catch(() => this.#byDelay.delete(delayMs));
    this.#byDelay.set(delayMs, lease);
    return granting;
  }

  /** Renews all leases. The lease of the session must be renewed right afterwards. */
  async renew(keepAlive: (id: LeaseId) => Promise<unknown>): Promise<void> {
    const { clock } = this.#authority;
    let beganMs: number;
    do {
      beganMs = clock.now();
      await this.#renewOnce(keepAlive);
      // If the process was paused meanwhile, the difference would be too small.
    } while (clock.now() - beganMs > this.#sessionTtlMs / 3);
  }

  /** Renews the leases concurrently, so that their number does not delay the renewal of the session. */
  async #renewOnce(keepAlive: (id: LeaseId) => Promise<unknown>): Promise<void> {
    const renewing = [...this.#byDelay].map(async ([delayMs, { id }]) => {
      try {
        if (id !== undefined) await keepAlive(id);
      } catch (error) {
        if (!HoldfastError.is(error, 'lease-not-found')) throw error;
        this.#byDelay.delete(delayMs);
      }
    });
    await Promise.all(renewing);
  }

  /** The other leases, including those that are still being granted. */
  except(kept: readonly LeaseId[]): Promise<LeaseId>[] {
    const others = [...this.#byDelay.values()].filter(({ id }) => !id || !kept.includes(id));
    return others.map(({ granting }) => granting);
  }
}
