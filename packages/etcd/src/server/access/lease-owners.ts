/**
 * Tracks which user owns each lease. The owner is recorded in an internal key attached to the
 * lease, so the record is deleted with the lease and every server that shares the store can read
 * it.
 *
 * A lease with a client-chosen ID doesn't have an owner, because clients can pick the same ID
 * twice. Neither does a lease that was granted before access control was turned on.
 *
 * Servers cache owners, but once a lease is gone, a client can reuse its ID, possibly on another
 * server. We therefore only trust the cache when it says that the caller is the owner. For any
 * other caller, we reread the record.
 */

import { HoldfastError } from 'holdfast';
import { type Bytes, concatBytes, utf8 } from 'holdfast/internal';
import { IdMap } from '../../base/id-map.ts';
import type { CallOptions, Kv } from '../../kv/contract.ts';
import { leaseHex } from '../../kv/model/lease.ts';
import { keyAfter, prefixRange } from '../../kv/model/range.ts';
import type { LeaseId } from '../../kv/model/transaction.ts';

/** The number of owners that are kept in memory. Others are read again. */
const KNOWN_MAX = 100_000;
const RECORDS_PER_PAGE = 256;
/** The prefix of the records, one for each lease. */
const RECORDS = utf8('\0lease/');
/** Used instead of `text`, which would drop a byte order mark and so return the name of another user. */
const NAME_DECODER = new TextDecoder('utf-8', { ignoreBOM: true });

export class LeaseOwners {
  readonly #kv: Pick<Kv, 'range' | 'txn' | 'revokeLease'>;
  /** The cache of owners, least recently used first. */
  readonly #known = new IdMap<LeaseId, string>();

  constructor(kv: Pick<Kv, 'range' | 'txn' | 'revokeLease'>) {
    this.#kv = kv;
  }

  /** Returns the cached owner. Undefined if the lease has none, or if the owner was never looked up or was evicted. */
  known(id: LeaseId): string | undefined {
    return this.#known.get(id);
  }

  /** Call this for a new lease, whose id may be that of one that has ended. */
  forget(id: LeaseId): void {
    this.#known.delete(id);
  }

  /** Returns the owner of a lease that `caller` wants to use. */
  async find(id: LeaseId, caller: string | undefined): Promise<string | undefined> {
    const known = this.#known.get(id);
    if (known !== undefined && known === caller) return this.#remember(id, known);
    const { kvs } = await this.#kv.range({ key: ownerKey(id) });
    if (kvs[0]) return this.#remember(id, NAME_DECODER.decode(kvs[0].value));
    this.#known.delete(id);
    return undefined;
  }

  /** Records the owner of a new lease. If that fails, as after a deletion of the user, the lease is revoked. */
  async add(id: LeaseId, user: string, call: CallOptions): Promise<void> {
    const record = { type: 'put', key: ownerKey(id), value: utf8(user), lease: id } as const;
    try {
      await this.#kv.txn({ success: [record] }, call);
      this.#remember(id, user);
    } catch (error) {
      this.#kv.revokeLease(id).catch(() => {});
      throw error;
    }
  }

  /**
   * Revokes all leases of a deleted user. Otherwise its locks could stay taken for years, and a later user of this name
   * would own them.
   */
  async revokeAll(user: string): Promise<void> {
    const records = prefixRange(RECORDS);
    for (let start: Bytes | undefined = records.key; start; ) {
      const page = await this.#kv.range({ ...records, key: start, limit: RECORDS_PER_PAGE });
      const own = page.kvs.filter(({ value }) => NAME_DECODER.decode(value) === user);
      await Promise.all(own.map(({ lease }) => this.#revoke(lease)));
      start = page.more ? keyAfter(page.kvs.at(-1)!.key) : undefined;
    }
  }

  async #revoke(id: LeaseId): Promise<void> {
    try {
      await this.#kv.revokeLease(id);
    } catch (error) {
      if (!HoldfastError.is(error, 'lease-not-found')) throw error;
    }
  }

  #remember(id: LeaseId, user: string): string {
    this.#known.delete(id);
    this.#known.set(id, user);
    if (this.#known.size > KNOWN_MAX) this.#known.deleteOldest();
    return user;
  }
}

function ownerKey(id: LeaseId): Bytes {
  return concatBytes(RECORDS, utf8(leaseHex(id)));
}
