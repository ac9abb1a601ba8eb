/**
 * Authorizes requests that refer to a lease. The decision depends on the lease's owner and keys, so
 * unlike `Authorizer`, this code reads from the store.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { HoldfastError } from 'holdfast';
import { type Bytes, SharedReads, utf8 } from 'holdfast/internal';
import { noteKey } from '../../backend/data/keys.ts';
import type { Kv, LeaseKeys } from '../../kv/contract.ts';
import type { LeaseInfo, LeaseKeysRequest } from '../../kv/model/lease.ts';
import { isServerKey } from '../../kv/model/own-keys.ts';
import { interval, isEmptyInterval, type KeyRange, prefixRange } from '../../kv/model/range.ts';
import type { LeaseId } from '../../kv/model/transaction.ts';
import { rpcError } from '../../wire/messages/status.ts';
import type { Call } from '../call.ts';
import type { Admission } from '../limits/admission.ts';
import { PUBLIC_START } from '../tenants/namespace.ts';
import { leaseNotFound } from '../tenants/tenants.ts';
import { type Authorizer, type Requirement, rangesAfterSessionKeys } from './authorizer.ts';
import type { LeaseOwners } from './lease-owners.ts';
import type { Right } from './permission.ts';
import type { AccessStore } from './store.ts';
import { tenantOf } from './users.ts';

/** The keys of tenants, and of their leases. */
const TENANTS_RANGE: KeyRange = prefixRange(utf8('\0t/'));
/** How many keys of a list are authorized in one turn of the event loop. */
const KEYS_PER_TURN = 1_024;

/**
 * What a caller wants to do with a lease: see its times, read the names of its keys, renew it, or attach keys
 * and revoke it.
 */
type LeaseUse = 'show' | 'read' | 'renew' | 'write';

export interface LeaseAccessOptions {
  readonly kv: Kv;
  readonly access: AccessStore;
  readonly authorizer: Authorizer;
  readonly owners: LeaseOwners;
  readonly admission: Admission;
  /** Returns the store as the caller sees it. */
  readonly view: (call: Call) => Kv;
}

export class LeaseAccess {
  readonly #options: LeaseAccessOptions;
  readonly #leaseReads = new SharedReads<LeaseInfo>();

  constructor(options: LeaseAccessOptions) {
    this.#options = options;
  }

  /**
   * Call this before `Authorizer.authorize` for a request that may contain session keys, which belong to the owner of
   * their lease. Returns `undefined` if nothing has to be looked up. Errors: `lease-not-found`, from which a client
   * learns that it needs a new session.
   */
  loadLeaseOwners(call: Call, requirements: readonly Requirement[]): Promise<void> | undefined {
    const { authorizer, kv, admission, view } = this.#options;
    const leases = authorizer.leasesToLookUp(call.identity, requirements);
    if (leases.length === 0) return undefined;
    if (leases.length > kv.capabilities.operationsMax) throw rpcError('permissionDenied');
    return admission.cheap(call, async () => {
      for (const id of leases) {
        await this.#lookUpAndAuthorize(id, 'show', call);
        if (authorizer.owns(call.identity, id)) continue;
        await view(call).leaseInfo(id);
        throw rpcError('permissionDenied');
      }
    });
  }

  /**
   * Authorizes a request that names a lease. To read the names of its keys, to attach more keys or to revoke it, the
   * caller must have that right for all of its keys. Only operators can use a lease of another tenant.
   */
  async authorize(id: LeaseId, use: LeaseUse, call: Call): Promise<void> {
    const { authorizer, admission } = this.#options;
    authorizer.requireUser(call.identity);
    if (authorizer.isAccessControlOff || authorizer.isOperator(call.identity)) return;
    const lookUp = (): Promise<void> => this.#lookUpAndAuthorize(id, use, call);
    // A renewal has its slot already.
    await (use === 'renew' ? lookUp() : admission.cheap(call, lookUp));
  }

  /** Authorizes the list of keys that a caller is about to receive. Keys may have been attached since `authorize`. */
  async authorizeList(id: LeaseId, keys: readonly Bytes[], { identity }: Call): Promise<void> {
    const { authorizer } = this.#options;
    if (authorizer.gaps(identity, 'read').length === 0) return;
    for (let at = 0; at < keys.length; at += KEYS_PER_TURN) {
      if (at > 0) await nextTurn();
      authorizer.authorizeKeysOf(id, keys.slice(at, at + KEYS_PER_TURN), 'read', identity);
    }
  }

  async #lookUpAndAuthorize(id: LeaseId, use: LeaseUse, call: Call): Promise<void> {
    const { access, authorizer, kv, owners } = this.#options;
    const owner = await owners.find(id, call.identity.user);
    // Access control may have changed during the wait.
    authorizer.requireUser(call.identity);
    if (authorizer.isAccessControlOff || authorizer.isOperator(call.identity)) return;
    const isOwn = authorizer.owns(call.identity, id);
    if (isOwn && (use === 'show' || use === 'renew')) return;
    if (!isOwn && owner !== undefined) this.#authorizeForeignLease(id, owner, use, call);
    // A lease without owner and keys would otherwise be open to users without any permission.
    if (owner === undefined && use === 'write') authorizer.authorizeGrant(call.identity);
    const right = use === 'read' || use === 'write' ? use : undefined;
    const { state } = access;
    const gaps = right ? authorizer.gaps(call.identity, right) : [];
    let ranges = this.#foreignRanges(gaps, call);
    for (let round = 0; ranges.length > 0; round++) {
      const keys = await this.#keysOfLease(id, ranges, call);
      // `ranges` was computed from permissions that have changed since, so start again.
      if (access.state !== state) return this.#lookUpAndAuthorize(id, use, call);
      this.#authorizeKeysOf(id, keys, right, call);
      // A remote store has returned all keys.
      ranges = kv.synchronous ? rangesAfterSessionKeys(ranges, keys, round) : [];
    }
  }

  /**
   * Only users that may release locks by force may change the lease of another user. A renewal gets `lease-not-found`,
   * because any other error would end the stream that also renews the client's own leases.
   */
  #authorizeForeignLease(id: LeaseId, owner: string, use: LeaseUse, { identity }: Call): void {
    const isOfTenant = tenantOf(owner) === this.#options.authorizer.tenantOf(identity);
    if (!isOfTenant || use === 'renew') throw leaseNotFound(id);
    if (use !== 'write') return;
    const range = prefixRange(noteKey('', id));
    this.#options.authorizer.authorize(identity, [{ right: 'write', range }]);
  }

  /** Authorizes writing all keys that leases have at the moment of a commit. */
  authorizeAtCommit(leases: readonly LeaseId[], present: LeaseKeys, call: Call): void {
    const { authorizer } = this.#options;
    if (authorizer.isAccessControlOff || authorizer.isOperator(call.identity)) return;
    const ranges = this.#foreignRanges(authorizer.gaps(call.identity, 'write'), call);
    for (const id of leases) {
      for (let left = ranges, round = 0; left.length > 0; round++) {
        const keys = present.firstKeys(id, left);
        this.#authorizeKeysOf(id, keys, 'write', call);
        left = rangesAfterSessionKeys(left, keys, round);
      }
    }
  }

  #authorizeKeysOf(
    id: LeaseId,
    keys: readonly Bytes[],
    right: Right | undefined,
    call: Call,
  ): void {
    const { authorizer } = this.#options;
    const hasTenant = authorizer.tenantOf(call.identity) !== undefined;
    // The record of the owner is a key of the server, and belongs to no user.
    const ofUsers = hasTenant ? keys : keys.filter((key) => !isServerKey(key));
    if (!hasTenant && ofUsers.some((key) => key[0] === 0)) throw leaseNotFound(id);
    if (right !== undefined) authorizer.authorizeKeysOf(id, ofUsers, right, call.identity);
  }

  /** The ranges in which a lease must have no key: `gaps`, and the keys of tenants. */
  #foreignRanges(gaps: readonly KeyRange[], call: Call): readonly KeyRange[] {
    if (this.#options.authorizer.tenantOf(call.identity) !== undefined) return gaps;
    const publicGaps = gaps
      .map((gap) => (gap.key[0] === 0 ? { ...gap, key: PUBLIC_START } : gap))
      .filter((gap) => !isEmptyInterval(interval(gap)));
    return [TENANTS_RANGE, ...publicGaps];
  }

  /**
   * Returns at least one key of the lease from each range in which it has any. Returns no keys if the lease does not
   * exist, because the request then fails anyway.
   */
  async #keysOfLease(
    id: LeaseId,
    ranges: readonly KeyRange[],
    call: Call,
  ): Promise<readonly Bytes[]> {
    const tenant = this.#options.authorizer.tenantOf(call.identity);
    const hasTenant = tenant !== undefined;
    const kv = hasTenant ? this.#options.view(call) : this.#options.kv;
    const wanted: LeaseKeysRequest = { keys: true, firstIn: ranges };
    try {
      // A remote store returns all keys of the lease, so concurrent requests share the list.
      const { keys = [] } = await (this.#options.admission.isRemote
        ? this.#leaseReads.get(JSON.stringify([String(id), tenant]), () =>
            kv.leaseInfo(id, { keys: true }),
          )
        : kv.leaseInfo(id, wanted));
      return keys;
    } catch (error) {
      if (HoldfastError.is(error, 'lease-not-found')) return [];
      throw error;
    }
  }
}
