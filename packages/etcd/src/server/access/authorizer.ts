/**
 * Decides what a caller is allowed to do. Every request is authorized with its original arguments
 * before any part of it runs. The check covers previous values, attached leases, and both branches
 * of nested transactions.
 */

import { HoldfastError } from 'holdfast';
import { type Bytes, compareBytes } from 'holdfast/internal';
import { parseSessionKey } from '../../backend/data/keys.ts';
import { IdMap } from '../../base/id-map.ts';
import { BACKEND_ID_KEY } from '../../kv/model/own-keys.ts';
import {
  contains,
  fromKey,
  type Interval,
  interval,
  isEmptyInterval,
  isSingle,
  type KeyRange,
  prefixRange,
} from '../../kv/model/range.ts';
import type { LeaseId, PlainOperation, TxnRequest } from '../../kv/model/transaction.ts';
import { countLongestPath, flattenTxn } from '../../kv/model/txn-contents.ts';
import { rpcError } from '../../wire/messages/status.ts';
import { PUBLIC_START } from '../tenants/namespace.ts';
import { covers, gaps, grantedIntervals, overlaps, type Right } from './permission.ts';
import type { Bearer } from './tokens.ts';
import { type AccessState, permissionsOf, ROOT, tenantOf, type User } from './users.ts';

/** The authenticated identity of a caller. An anonymous caller has no user. */
export interface Identity {
  readonly user: string | undefined;
  /**
   * Revision of the token; see `User.tokensSince`. Absent if the caller has a certificate instead.
   */
  readonly revision?: number;
}

export interface Requirement {
  readonly right: Right;
  readonly range: KeyRange;
}

export interface RequiredAccess {
  readonly requirements: readonly Requirement[];
  /** Leases that keys are attached to. The caller must also be able to write their other keys. */
  readonly leases: readonly LeaseId[];
}

/**
 * Returns the access that a transaction needs, whichever branch runs. Refuses lists that exceed the store's limit,
 * because authorizing them takes time, too. As in etcd, a nested transaction gets the limit minus the longest list of
 * each enclosing transaction. The whole request may name at most `operationsMax` leases.
 */
export function requiredAccess(request: TxnRequest, operationsMax: number): RequiredAccess {
  const { compare, operations } = flattenTxn(request);
  const requirements = compare.map((range): Requirement => ({ right: 'read', range }));
  const leases = new IdMap<LeaseId, LeaseId>();
  for (const operation of operations) addAccess(operation, requirements, leases);
  // Each lease is looked up, and nested transactions could name thousands.
  if (Math.max(countLongestPath(request), leases.size) > operationsMax) {
    throw rpcError('tooManyOps');
  }
  return { requirements, leases: [...leases.values()] };
}

function addAccess(
  operation: PlainOperation,
  requirements: Requirement[],
  leases: IdMap<LeaseId, LeaseId>,
): void {
  if (operation.type === 'range') {
    requirements.push({ right: 'read', range: operation });
    return;
  }
  const range: KeyRange = operation.type === 'put' ? { key: operation.key } : operation;
  requirements.push({ right: 'write', range });
  if (operation.prevKv) requirements.push({ right: 'read', range });
  if (operation.type === 'put' && operation.lease) leases.set(operation.lease, operation.lease);
}

const PUBLIC_KEYS: Interval = interval(fromKey(PUBLIC_START));

export class Authorizer {
  readonly #state: () => AccessState;
  /** Caches the granted intervals by right and user name. Valid only for the state `#grantedIn`. */
  readonly #granted = new Map<string, readonly Interval[]>();
  #grantedIn: AccessState | undefined;

  /** Returns the user to whom a lease was granted, if that was looked up. */
  readonly #ownerOf: (lease: LeaseId) => string | undefined;

  constructor(
    state: () => AccessState,
    ownerOf: (lease: LeaseId) => string | undefined = () => undefined,
  ) {
    this.#state = state;
    this.#ownerOf = ownerOf;
  }

  /** Whether access control is off, so that every caller may do everything. */
  get isAccessControlOff(): boolean {
    return !this.#state().enabled;
  }

  /** Returns the identity for a token. Refuses tokens of an earlier password or a deleted user. */
  identify({ user, revision }: Bearer): Identity {
    const identity = { user, revision };
    if (!userOf(this.#state(), identity)) throw rpcError('invalidAuthToken');
    return identity;
  }

  /**
   * Returns the user of an identity. Refuses anonymous callers and logins that have ended. During a
   * long call, the password may change, or the user may be deleted and created again.
   */
  requireUser(identity: Identity): User | undefined {
    const state = this.#state();
    if (!state.enabled) return undefined;
    if (identity.user === undefined) throw rpcError('userEmpty');
    const user = userOf(state, identity);
    if (!user) throw rpcError('invalidAuthToken');
    return user;
  }

  /** Whether `requireUser` would succeed. */
  isLoggedIn(identity: Identity): boolean {
    const state = this.#state();
    return !state.enabled || userOf(state, identity) !== undefined;
  }

  authorize(identity: Identity, requirements: readonly Requirement[]): void {
    this.requireUser(identity);
    if (!this.isAuthorized(identity, requirements)) throw rpcError('permissionDenied');
  }

  /** Whether `authorize` would succeed. Faster for many refusals, because errors are slow to create. */
  isAuthorized(identity: Identity, requirements: readonly Requirement[]): boolean {
    const state = this.#state();
    if (!state.enabled) return true;
    const user = userOf(state, identity);
    if (!user || isRoot(user)) return user !== undefined;
    return requirements.every((requirement) => {
      if (this.#isGranted(user, requirement)) return true;
      const lease = this.#leaseOfSessionKeys(user, requirement);
      return lease !== undefined && this.owns(identity, lease);
    });
  }

  /**
   * Rejects users who can't write any key. They have no use for a lease, and their lease records
   * could fill up the store and its revision history.
   */
  authorizeGrant(identity: Identity): void {
    const user = this.requireUser(identity);
    if (!user || isRoot(user) || this.#intervalsOf(user, 'write').length > 0) return;
    throw rpcError('permissionDenied');
  }

  /** Whether the lease was granted to the caller. False if its owner was not looked up. */
  owns({ user }: Identity, lease: LeaseId): boolean {
    return user !== undefined && this.#ownerOf(lease) === user;
  }

  /** The leases whose owners must be looked up before `authorize` can decide. */
  leasesToLookUp(identity: Identity, requirements: readonly Requirement[]): readonly LeaseId[] {
    const user = this.requireUser(identity);
    if (!user || isRoot(user)) return [];
    const leases = new IdMap<LeaseId, LeaseId>();
    for (const requirement of requirements) {
      if (this.#isGranted(user, requirement)) continue;
      const lease = this.#leaseOfSessionKeys(user, requirement);
      if (lease !== undefined && this.#ownerOf(lease) === undefined) leases.set(lease, lease);
    }
    return [...leases.values()];
  }

  #isGranted(user: User, { right, range }: Requirement): boolean {
    // A new name concerns the locks of all users, because guards refuse the grants of a store with another name.
    const renames =
      right === 'write' && isSingle(range) && compareBytes(range.key, BACKEND_ID_KEY) === 0;
    const wanted = renames ? PUBLIC_KEYS : requestedInterval(range);
    return covers(this.#intervalsOf(user, right), wanted);
  }

  /**
   * If the range only contains one lease's session keys, returns that lease, because its owner can
   * access those keys without explicit permission. The user must still have some write permission
   * in the namespace. Other users have no use for a session and could fill up the store.
   */
  #leaseOfSessionKeys(user: User, { range }: Requirement): LeaseId | undefined {
    const keys = parseSessionKey(range.key);
    if (!keys) return undefined;
    if (!covers([interval(keys.range)], requestedInterval(range))) return undefined;
    const namespace = interval(prefixRange(keys.namespace));
    return overlaps(this.#intervalsOf(user, 'write'), namespace) ? keys.lease : undefined;
  }

  /** The result is cached until users or roles change, because a request can have thousands of keys. */
  #intervalsOf(user: User, right: Right): readonly Interval[] {
    const state = this.#state();
    if (this.#grantedIn !== state) this.#granted.clear();
    this.#grantedIn = state;
    const name = `${right} ${user.name}`;
    const known = this.#granted.get(name);
    if (known) return known;
    const intervals = grantedIntervals(permissionsOf(state, user), right);
    this.#granted.set(name, intervals);
    return intervals;
  }

  /** The ranges in which the caller lacks this right. */
  gaps(identity: Identity, right: Right): readonly KeyRange[] {
    const user = this.requireUser(identity);
    if (!user || isRoot(user)) return [];
    return gaps(this.#intervalsOf(user, right));
  }

  /**
   * Authorizes keys that are attached to a lease. Each key needs a permission, except that the owner may use the
   * session keys of this lease. Session keys of other leases are not exempt: there could be so many that skipping them
   * would take long.
   */
  authorizeKeysOf(lease: LeaseId, keys: readonly Bytes[], right: Right, identity: Identity): void {
    const user = this.requireUser(identity);
    if (!user || isRoot(user)) return;
    for (const key of keys) {
      const requirement = { right, range: { key } };
      if (this.#isGranted(user, requirement)) continue;
      const isOwn =
        this.#leaseOfSessionKeys(user, requirement) === lease && this.owns(identity, lease);
      if (!isOwn) throw rpcError('permissionDenied');
    }
  }

  /** Refuses all callers but operators: users with the root role that belong to no tenant. */
  requireOperator(identity: Identity): void {
    const user = this.requireUser(identity);
    if (user && !isOperator(user)) throw rpcError('permissionDenied');
  }

  /** Whether the caller is an operator. False for all callers while access control is off. */
  isOperator(identity: Identity): boolean {
    const state = this.#state();
    const user = state.enabled ? userOf(state, identity) : undefined;
    return user !== undefined && isOperator(user);
  }

  /** Users may see themselves and their roles; operators see all. */
  authorizeShowUser(identity: Identity, name: string): void {
    const user = this.requireUser(identity);
    if (user && !isOperator(user) && user.name !== name) throw rpcError('permissionDenied');
  }

  authorizeShowRole(identity: Identity, role: string): void {
    const user = this.requireUser(identity);
    if (user && !isOperator(user) && !user.roles.includes(role)) throw rpcError('permissionDenied');
  }

  tenantOf(identity: Identity): string | undefined {
    return this.isAccessControlOff || identity.user === undefined
      ? undefined
      : tenantOf(identity.user);
  }
}

/**
 * Undefined if the user was deleted, or the token belongs to an earlier password or user, or to a
 * revision that does not exist: it was issued in an epoch that is lost, or it is forged.
 */
function userOf(state: AccessState, { user: name, revision }: Identity): User | undefined {
  const user = name === undefined ? undefined : state.users.get(name);
  if (!user || revision === undefined) return user;
  return revision >= (user.tokensSince ?? 0) && revision <= state.revision ? user : undefined;
}

/**
 * A session uses one namespace. The number is limited, because each costs a read and a client can invent any number.
 */
const SESSION_NAMESPACES_MAX = 16;

/**
 * Returns the parts of `ranges` that must still be searched for keys of a lease. The caller has no permission in
 * `ranges`, and `keys` includes the lease's first key in each. `keys` passed authorization, so that first key is a
 * session key, and the search continues after the session keys. Both lists are in key order. `round` counts the calls
 * for one lease; each call skips one namespace.
 */
export function rangesAfterSessionKeys(
  ranges: readonly KeyRange[],
  keys: readonly Bytes[],
  round: number,
): readonly KeyRange[] {
  if (round > SESSION_NAMESPACES_MAX) {
    const text = `A lease can't have session keys in more than ${SESSION_NAMESPACES_MAX} namespaces.`;
    throw new HoldfastError('permission-denied', text);
  }
  let at = 0;
  return ranges.flatMap((range) => {
    while (at < keys.length && compareBytes(keys[at]!, range.key) < 0) at++;
    const first = keys[at];
    if (!first || !contains(interval(range), first)) return [];
    const rest = { key: parseSessionKey(first)!.range.end!, end: range.end };
    return isEmptyInterval(interval(rest)) ? [] : [rest];
  });
}

/** An empty interval contains no key, but the caller still needs permission for its start. */
function requestedInterval(range: KeyRange): Interval {
  const wanted = interval(range);
  return isEmptyInterval(wanted) ? interval({ key: range.key }) : wanted;
}

/** The root of a tenant may access all keys of the tenant, and nothing else. */
function isRoot(user: User): boolean {
  return user.roles.includes(ROOT);
}

function isOperator(user: User): boolean {
  return isRoot(user) && tenantOf(user.name) === undefined;
}
