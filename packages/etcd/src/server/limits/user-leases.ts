/**
 * Limits the number of leases per user. A lease needs no permission on a particular key, can last for centuries, and
 * takes memory for as long.
 *
 * Stores do not report the end of a lease. So each grant checks two earlier leases of the user and
 * forgets those that have ended. At most about half of the set are ended leases.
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
    `this user has more than ${max} leases: revoke some, or attach more keys to each`,
  );
}
