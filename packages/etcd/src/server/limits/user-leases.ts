/**
 * Limits the number of leases per user. A lease doesn't require permission on any particular key,
 * and it can occupy memory for centuries.
 *
 * Stores don't report when a lease goes away, so each grant checks two of the user's earlier leases
 * and prunes any that are gone. As a result, at most about half of the tracked leases are dead.
 */

import { HoldfastError } from 'holdfast';
import { IdMap } from '../../base/id-map.ts';
import type { Kv } from '../../kv/contract.ts';
import type { LeaseId } from '../../kv/model/transaction.ts';

const USER_LEASES_MAX = 100_000;
const CHECKS_PER_GRANT = 2;

interface LeasesOfUser {
  readonly ids: IdMap<LeaseId, LeaseId>;
  /** Iterates over `ids` again and again. */
  cursor: Iterator<LeaseId>;
}

export class UserLeases {
  readonly #kv: Pick<Kv, 'leaseInfo'>;
  readonly #max: number;
  readonly #users = new Map<string, LeasesOfUser>();

  constructor(kv: Pick<Kv, 'leaseInfo'>, max: number = USER_LEASES_MAX) {
    this.#kv = kv;
    this.#max = max;
  }

  /**
   * Makes a lease with `grant`. Without access control there is no user and no limit. Errors:
   * `resource-exhausted`.
   */
  async add<T extends { readonly id: LeaseId }>(
    user: string | undefined,
    grant: () => Promise<T>,
  ): Promise<T> {
    if (user === undefined) return grant();
    const ids = this.#users.get(user)?.ids ?? new IdMap<LeaseId, LeaseId>();
    const leases = this.#users.get(user) ?? { ids, cursor: ids.values() };
    this.#users.set(user, leases);
    const checks = Array.from({ length: CHECKS_PER_GRANT }, () => this.#checkNext(leases));
    // Half of the leases in the set may have ended.
    const isFull = (): boolean => ids.size >= 2 * this.#max;
    if (isFull()) await Promise.all(checks);
    if (isFull()) throw tooMany(this.#max);
    // Await the checks even if the grant fails. Otherwise a client could start checks faster than they end.
    const lease = await grant().finally(() => Promise.all(checks));
    ids.set(lease.id, lease.id);
    return lease;
  }

  async #checkNext(leases: LeasesOfUser): Promise<void> {
    const { ids } = leases;
    let next = leases.cursor.next();
    if (next.done) {
      leases.cursor = ids.values();
      next = leases.cursor.next();
    }
    if (!next.done && !(await this.#isAlive(next.value))) ids.delete(next.value);
  }

  async #isAlive(id: LeaseId): Promise<boolean> {
    try {
      await this.#kv.leaseInfo(id);
      return true;
    } catch (error) {
      return !HoldfastError.is(error, 'lease-not-found');
    }
  }
}

function tooMany(max: number): HoldfastError {
  return new HoldfastError(
    'resource-exhausted',
    `This user has more than ${max} leases. Revoke some, or attach more keys to each lease.`,
  );
}
