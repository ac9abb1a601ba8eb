/**
 * The state that all of a server's services share: the store, access control, and tenants. `txn`
 * and `authorizedView` authorize a request and restrict it to its tenant's keys. `view` only
 * applies the tenant restriction, and `kv` does neither.
 */

import type { Clock } from 'holdfast';
import { abortError, systemRandom } from 'holdfast/backend';
import { type Bytes, type LinkedAbort, linkAbort, utf8 } from 'holdfast/internal';
import { readOrCreateBackendId } from '../kv/backend-id.ts';
import type { CallOptions, Kv, LeaseKeys, SynchronousKv } from '../kv/contract.ts';
import { type LeaseInfo, randomLeaseId } from '../kv/model/lease.ts';
import { explainServerAsStore } from '../kv/model/server-loop.ts';
import type { Header, LeaseId, TxnRequest, TxnResult } from '../kv/model/transaction.ts';
import { headerToWire, type Identity as WireIdentity } from '../wire/messages/convert.ts';
import { rpcError } from '../wire/messages/status.ts';
import { ClientMemoryBudget } from '../wire/net/limits/client-memory-budget.ts';
import { Scheduler } from '../wire/net/limits/scheduler.ts';
import { Authorizer, type Requirement, requiredAccess } from './access/authorizer.ts';
import { checkedKv } from './access/checked-kv.ts';
import { LeaseAccess } from './access/lease-access.ts';
import { LeaseOwners } from './access/lease-owners.ts';
import { LoginThrottle } from './access/login-throttle.ts';
import { AccessMonitor } from './access/monitor.ts';
import { PasswordHasher } from './access/passwords.ts';
import { AccessStore } from './access/store.ts';
import type { AuthTokens } from './access/tokens.ts';
import { AdminLog } from './admin-log.ts';
import { Availability } from './availability.ts';
import type { Call } from './call.ts';
import { Admission } from './limits/admission.ts';
import { KvCalls, type ScheduledKv } from './limits/kv-calls.ts';
import { UserLeases } from './limits/user-leases.ts';
import { detectForcedRelease, mayForceRelease } from './locks/forced-releases.ts';
import type { Log } from './log.ts';
import { SigningKeys } from './signing/keys.ts';
import type { TenantLimits } from './tenants/quotas.ts';
import { Tenants } from './tenants/tenants.ts';

const HEALTH_KEY: Bytes = utf8('health');
/** The record of users and roles. Clients cannot access keys that start with a zero byte. */
const ACCESS_KEY: Bytes = utf8('\0auth');

/** The options of a server that concern its services. */
export interface ServiceOptions {
  readonly kv: Kv;
  readonly tenantLimits?: TenantLimits | undefined;
  /** Minimum length of new passwords. @default 1 */
  readonly passwordLengthMin?: number | undefined;
  /** The parameter N of scrypt for new passwords. Tests lower it to save time. @default 16,384 */
  readonly passwordCost?: number | undefined;
  /**
   * Limit for the memory of incomplete requests, unread responses and watches of all clients.
   * @default 256 MiB
   */
  readonly clientMemoryBytesMax?: number | undefined;
  /** Must not block. @default nothing is logged */
  readonly log?: Log | undefined;
}

export interface BackendOptions extends ServiceOptions {
  readonly clock: Clock;
  /** Issues and checks the tokens of logins. These are not fencing tokens. */
  readonly tokens: AuthTokens;
  readonly name: string;
  /** URLs of this server for clients, as shown in the member list. */
  readonly clientUrls: () => readonly string[];
  /** Set if only access control protects the server from other machines. It then cannot be turned off. */
  readonly needsAccessControl?: boolean;
}

/** The store methods that services may call directly. Calls that may read a lot of data go through `KvCalls`. */
export type ServiceKv = Omit<Kv, 'range' | 'txn' | 'synchronous' | 'operator' | 'leaseInfo'> & {
  readonly synchronous?: Omit<SynchronousKv, 'range'>;
  leaseInfo(id: LeaseId, options?: CallOptions): Promise<LeaseInfo>;
};

type AuthorizedKv = ScheduledKv & Pick<Kv, 'grantLease' | 'revokeLease'>;

export class Backend {
  /** The type hides the store, so that services cannot bypass `KvCalls`. */
  readonly options: Omit<BackendOptions, 'kv'>;
  readonly #kv: Kv;
  readonly access: AccessStore;
  readonly authorizer: Authorizer;
  readonly tenants: Tenants;
  readonly userLeases: UserLeases;
  readonly leaseOwners: LeaseOwners;
  readonly leaseAccess: LeaseAccess;
  readonly scheduler: Scheduler;
  readonly admission: Admission;
  readonly logins: LoginThrottle;
  readonly passwords: PasswordHasher;
  readonly signingKeys: SigningKeys;
  readonly adminLog: AdminLog;
  readonly memberIdentity: WireIdentity;
  readonly clientMemory: ClientMemoryBudget;
  readonly kvCalls: KvCalls;
  readonly availability: Availability = new Availability();
  readonly accessMonitor: AccessMonitor;
  /**
   * The header with the highest epoch number and revision sent so far. Responses that don't have a
   * header use its epoch number.
   */
  highestHeader: Header = { revision: 0, epochNumber: 0 };

  static async open(options: BackendOptions): Promise<Backend> {
    await options.kv.range({ key: ACCESS_KEY, keysOnly: true }).catch(explainServerAsStore);
    const access = await AccessStore.open(options.kv, ACCESS_KEY);
    const status = await options.kv.status();
    const { clusterId, memberId, term } = status;
    return new Backend(options, access, { clusterId, memberId, term: Number(term) });
  }

  private constructor(options: BackendOptions, access: AccessStore, memberIdentity: WireIdentity) {
    this.options = options;
    this.#kv = options.kv;
    this.access = access;
    this.memberIdentity = memberIdentity;
    this.leaseOwners = new LeaseOwners(options.kv);
    this.authorizer = new Authorizer(
      () => access.state,
      (lease) => this.leaseOwners.known(lease),
    );
    this.clientMemory = new ClientMemoryBudget(options.clientMemoryBytesMax);
    this.scheduler = new Scheduler(options.clock);
    this.logins = new LoginThrottle(options.clock);
    this.passwords = new PasswordHasher(options.passwordCost);
    const { kv, clock, log = () => {} } = options;
    this.accessMonitor = new AccessMonitor({ access, availability: this.availability, clock, log });
    const checked = kv.synchronous ? kv : checkedKv(kv, access, this.accessMonitor);
    this.tenants = new Tenants(checked, options.clock, options.tenantLimits);
    this.userLeases = new UserLeases(options.kv);
    // A change of permissions is acknowledged only after the writes that were authorized before it have finished.
    access.onChange(() => this.tenants.writes.settled());
    this.admission = new Admission({
      kv,
      clock,
      scheduler: this.scheduler,
      valueBytesMax: this.clientMemory.bytesMax,
    });
    this.leaseAccess = new LeaseAccess({
      kv,
      access,
      authorizer: this.authorizer,
      owners: this.leaseOwners,
      admission: this.admission,
      view: (call) => this.#view(call),
    });
    this.kvCalls = new KvCalls({
      kv,
      admission: this.admission,
      tenants: this.tenants,
      authorizer: this.authorizer,
      view: (call) => this.#view(call),
      authorizeAgain: (call, view, requirements) => this.authorizeAgain(call, view, requirements),
    });
    this.adminLog = new AdminLog(log, clock, this.authorizer);
    this.signingKeys = new SigningKeys({
      kv,
      clock,
      onRotate: (keyId) => log('info', 'signing key rotated', { keyId }),
    });
  }

  get kv(): ServiceKv {
    return this.#kv;
  }

  /** Reads one key, to find out whether the store can be read. */
  async tryRead(): Promise<void> {
    await this.#kv.range({ key: HEALTH_KEY });
  }

  /** The store as this caller sees it. Services authorize the request before they use it. */
  view(call: Pick<Call, 'identity'>): ServiceKv {
    return this.#view(call);
  }

  #view(call: Pick<Call, 'identity'>): Kv {
    return this.tenants.view(this.authorizer.tenantOf(call.identity));
  }

  /**
   * Authorizes a delayed or long-lived request again. `view` is the store that the request uses. When access control
   * is turned on or off, a tenant's users get another view, and the request must not continue with the old one.
   */
  authorizeAgain(
    call: Pick<Call, 'identity'>,
    view: ServiceKv,
    requirements: readonly Requirement[],
  ): void {
    if (this.isStillAuthorized(call, view, requirements)) return;
    this.authorizer.requireUser(call.identity);
    throw rpcError('permissionDenied');
  }

  /** Whether `authorizeAgain` would succeed. */
  isStillAuthorized(
    call: Pick<Call, 'identity'>,
    view: ServiceKv,
    requirements: readonly Requirement[],
  ): boolean {
    if (!this.authorizer.isAuthorized(call.identity, requirements)) return false;
    return view === this.#view(call);
  }

  /**
   * Authorizes a request, and returns the caller's view of the store. Permissions may change while a write waits, so
   * the view checks them again when the write starts. An embedded store also checks them at the commit,
   * together with write access to every key that is attached to `leases`.
   */
  authorizedView(
    call: Call,
    requirements: readonly Requirement[],
    leases: readonly LeaseId[] = [],
  ): AuthorizedKv {
    this.authorizer.authorize(call.identity, requirements);
    const view = this.#view(call);
    const { state } = this.access;
    const recheck = (leaseKeys?: LeaseKeys): void => {
      if (this.access.state !== state) this.authorizeAgain(call, view, requirements);
      if (leaseKeys && leases.length > 0)
        this.leaseAccess.authorizeAtCommit(leases, leaseKeys, call);
    };
    const withRecheck = (options?: CallOptions): CallOptions => {
      recheck();
      const callersCheck = options?.authorize;
      const bothChecks: CallOptions['authorize'] = (leaseKeys) => {
        callersCheck?.(leaseKeys);
        recheck(leaseKeys);
      };
      return { ...options, authorize: bothChecks };
    };
    return {
      ...this.kvCalls.kv(call),
      txn: (request, options) => this.kvCalls.txn(view, request, call, withRecheck(options)),
      grantLease: async (request, options) => {
        const { user } = call.identity;
        // The lease belongs to no user until `leaseOwners.add` ends. A random id keeps others from using it until then.
        const id = request.id || (user === undefined ? 0n : randomLeaseId(systemRandom));
        const grant = await view.grantLease({ ...request, id }, withRecheck(options));
        if (request.id || user === undefined) this.leaseOwners.forget(grant.id);
        else await this.leaseOwners.add(grant.id, user, { ...options, authorize: recheck });
        return grant;
      },
      revokeLease: async (id, options) => view.revokeLease(id, withRecheck(options)),
    };
  }

  /** The caller's backend ID. Each tenant has its own, because two tenants may use the same lock name. */
  backendId(call: Call): Promise<string> {
    const kv = this.#view(call);
    return this.admission.cheap(call, () => readOrCreateBackendId({ kv, random: systemRandom }));
  }

  /**
   * Authorizes a long-lived call. The signal aborts when the call ends, when its permission is
   * revoked, and when `view` would return another store. Call `unlink` in `finally`.
   */
  authorizeUntilRevoked(call: Call, requirements: readonly Requirement[]): LinkedAbort {
    this.authorizer.authorize(call.identity, requirements);
    const view = this.view(call);
    const linked = linkAbort(call.signal);
    const removeListener = this.access.onChange(() => {
      try {
        this.authorizeAgain(call, view, requirements);
      } catch (error) {
        linked.controller.abort(error);
      }
    });
    return {
      ...linked,
      unlink: () => {
        removeListener();
        linked.unlink();
      },
    };
  }

  /** Does not close the store, which belongs to the caller of `open`. */
  async close(): Promise<void> {
    this.accessMonitor.stop();
    await this.passwords.close();
    await this.tenants.close();
  }

  /** Records the header of a response, and converts it for the wire. */
  header(header: Header): ReturnType<typeof headerToWire> {
    this.recordHeader(header);
    return headerToWire(header, this.memberIdentity);
  }

  recordHeader(header: Header): void {
    const { epochNumber, revision } = this.highestHeader;
    // Restoring from a backup makes revisions go backward, but it also increases the epoch number.
    if (
      header.epochNumber > epochNumber ||
      (header.epochNumber === epochNumber && header.revision > revision)
    ) {
      this.highestHeader = header;
    }
  }

  /** Authorizes a transaction as the client sent it, then runs it. Takes a faster path while access control is off. */
  txn(request: TxnRequest, call: Call): Promise<TxnResult> {
    const isUnrestricted = this.authorizer.isAccessControlOff && !mayForceRelease(request);
    if (!isUnrestricted) return this.#authorizedTxn(request, call);
    const view = this.#view(call);
    // Access control may be turned on while the request waits.
    const authorize = (): void => {
      throwIfLeft(call);
      if (this.authorizer.isAccessControlOff) return;
      const { requirements } = requiredAccess(request, this.kv.capabilities.operationsMax);
      this.authorizeAgain(call, view, requirements);
    };
    return this.kvCalls.txn(view, request, call, { authorize });
  }

  async #authorizedTxn(request: TxnRequest, call: Call): Promise<TxnResult> {
    const { operationsMax } = this.kv.capabilities;
    const { requirements, leases } = requiredAccess(request, operationsMax);
    await this.leaseAccess.loadLeaseOwners(call, requirements);
    const view = this.authorizedView(call, requirements, leases);
    for (const lease of leases) await this.leaseAccess.authorize(lease, 'write', call);
    const authorize = (): void => throwIfLeft(call);
    const result = await view.txn(request, { authorize });
    const release = mayForceRelease(request) ? detectForcedRelease(request, result) : undefined;
    if (release) this.adminLog.about(call)('info', 'forced release', release);
    return result;
  }

  /** Refuses all callers but operators: users with the root role that belong to no tenant. */
  requireOperator(call: Call): void {
    this.authorizer.requireOperator(call.identity);
  }
}

/**
 * Drops a queued write if its client disconnected. Otherwise, thousands of small but expensive
 * writes could keep the store busy long after the client is gone.
 */
function throwIfLeft(call: Call): void {
  // `isOver` comes first, because reading `signal` creates an `AbortController`.
  if (call.isOver !== false && call.signal.aborted) throw abortError(call.signal, 'rejected');
}
