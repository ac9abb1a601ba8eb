/**
 * Isolates the tenants of a server from each other.
 *
 * A user named `acme/ann` belongs to tenant `acme`. The keys of a tenant are stored below a prefix
 * that no other tenant can access. It can use only leases that it granted itself. Its limits are
 * checked before a request reaches the engine, so it cannot delay the commits of others. Users
 * without a slash in their name have no tenant, and their keys have no prefix.
 */

import { type Bytes, concatBytes, utf8 } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';
import { IdMap } from '../../base/collections/id-map.ts';
import type { CallOptions, Engine, TxnOptions } from '../../engine/contract.ts';
import { HoldfastError } from '../../model/errors.ts';
import { leaseHex } from '../../model/lease.ts';
import type {
  Header,
  LeaseId,
  RangeResult,
  TxnRequest,
  TxnResult,
} from '../../model/transaction.ts';
import { flattenTxn, mayWrite } from '../../model/txn-contents.ts';
import { unlessAborted } from '../unless-aborted.ts';
import { FairQueue, type TenantQueue } from './fair-queue.ts';
import { type LeaseCheck, namespaced, PublicNamespace, TenantNamespace } from './namespace.ts';
import { Quotas, type TenantLimits } from './quotas.ts';
import { WritesInProgress } from './writes-in-progress.ts';

export class Tenants {
  /** The writes of all users. */
  readonly writes: WritesInProgress = new WritesInProgress();
  readonly #engine: Engine;
  readonly #clock: Clock;
  readonly #limits: TenantLimits;
  readonly #public: Engine;
  readonly #fairQueue: FairQueue;
  /** Records the activity of users without a tenant. Their requests never wait in it. */
  readonly #publicQueue: TenantQueue;
  readonly #views = new Map<string, TenantParts>();

  constructor(engine: Engine, clock: Clock, limits: TenantLimits = {}) {
    this.#engine = engine;
    this.#clock = clock;
    this.#limits = limits;
    this.#fairQueue = new FairQueue(clock);
    this.#publicQueue = this.#fairQueue.addTenant();
    const markActive = (): void => {
      if (this.#views.size > 0) this.#fairQueue.markActive(this.#publicQueue);
    };
    this.#public = publicView(namespaced(engine, new PublicNamespace(), this.writes), markActive);
  }

  async close(): Promise<void> {
    this.#fairQueue.close();
    for (const { quotas } of this.#views.values()) await quotas.close();
  }

  view(tenant: string | undefined): Engine {
    return tenant === undefined ? this.#public : this.#partsOf(tenant).view;
  }

  /**
   * A view of a tenant's keys without its limits. For estimates, and for reads that have already waited for their turn.
   */
  withoutQuotas(tenant: string): Engine {
    return this.#partsOf(tenant).own;
  }

  /** Runs a read when it is the tenant's turn. */
  range(
    tenant: string,
    read: () => RangeResult | Promise<RangeResult>,
    signal: AbortSignal,
  ): Promise<RangeResult> {
    return this.#partsOf(tenant).quotas.range(async () => read(), signal);
  }

  #partsOf(tenant: string): TenantParts {
    const known = this.#views.get(tenant);
    if (known) return known;
    const [keys, leases] = [tenantPrefix(tenant, 'k'), tenantPrefix(tenant, 'l')];
    const [engine, queue] = [this.#engine, this.#fairQueue.addTenant()];
    const quotas = new Quotas({ engine, keys, leases, clock: this.#clock, queue }, this.#limits);
    const ownLeases = new TenantLeases(engine, leases);
    const own = namespaced(engine, new TenantNamespace(keys), this.writes, ownLeases);
    const markActive = (): void => this.#fairQueue.markActive(queue);
    const view = tenantView({ own, leases: ownLeases, quotas, markActive });
    const parts = { own, view, quotas };
    this.#views.set(tenant, parts);
    return parts;
  }
}

interface TenantParts {
  /** A view of the tenant's keys without its limits. */
  readonly own: Engine;
  readonly view: Engine;
  readonly quotas: Quotas;
}

function tenantPrefix(tenant: string, section: 'k' | 'l'): Bytes {
  return concatBytes(Uint8Array.of(0), utf8(`t/${encodeURIComponent(tenant)}/${section}/`));
}

/**
 * The keys of users without a tenant. Each request marks them as active. Obtaining the view does not, because callers
 * that are then refused obtain it, too.
 */
function publicView(own: Engine, markActive: () => void): Engine {
  const marking =
    <Args extends unknown[], Result>(run: (...args: Args) => Result) =>
    (...args: Args): Result => {
      markActive();
      return run(...args);
    };
  const { range, txn, grantLease, keepAlive, synchronous } = own;
  return {
    ...own,
    range: marking(range),
    txn: marking(txn),
    grantLease: marking(grantLease),
    keepAlive: marking(keepAlive),
    ...(synchronous && {
      synchronous: {
        ...synchronous,
        range: marking(synchronous.range),
        keepAlive: marking(synchronous.keepAlive),
      },
    }),
  };
}

interface ViewOptions {
  readonly own: Engine;
  readonly leases: TenantLeases;
  readonly quotas: Quotas;
  /** Records that the tenant is active. */
  readonly markActive: () => void;
}

function tenantView({ own, leases, quotas, markActive }: ViewOptions): Engine {
  const { operator: _operator, synchronous: _synchronous, ...view } = own;
  return {
    ...view,
    range: (request, call) => quotas.range(() => own.range(request, call), call?.signal),
    txn: async (request, call = {}) => {
      for (const lease of leasesOf(request)) await leases.require(lease, call);
      const begin = (metering: TxnOptions): Promise<TxnResult> => {
        const options = call.signal && mayWrite(request) ? unlessAborted(call.signal, call) : call;
        // Its permission may have been revoked while it waited.
        options.authorize?.();
        return own.txn(request, { ...options, ...metering });
      };
      return quotas.txn(request, begin, call.signal);
    },
    watch: (request, call) => quotas.watch(() => own.watch(request, call)),
    grantLease: (request, call = {}) =>
      quotas.grant(async () => {
        call.authorize?.();
        const grant = await own.grantLease(request, call);
        return { ...grant, header: await leases.add(grant.id, call) };
      }),
    keepAlive: async (id, call) => {
      markActive();
      await leases.require(id, call);
      return own.keepAlive(id, call);
    },
    revokeLease: async (id, call = {}) => {
      await leases.require(id, call);
      call.authorize?.();
      return own.revokeLease(id, call);
    },
    leaseInfo: async (id, call) => {
      await leases.require(id, call);
      return own.leaseInfo(id, call);
    },
    compact: () => Promise.reject(notForTenants()),
    raiseEra: () => Promise.reject(notForTenants()),
  };
}

export function leaseNotFound(id: LeaseId): HoldfastError {
  return new HoldfastError('lease-not-found', `lease ${leaseHex(id)} does not exist`);
}

function notForTenants(): HoldfastError {
  return new HoldfastError(
    'permission-denied',
    'all tenants share the history, so only an operator may do this',
  );
}

function leasesOf(request: TxnRequest): Iterable<LeaseId> {
  const leases = new IdMap<LeaseId, LeaseId>();
  for (const operation of flattenTxn(request).operations) {
    if (operation.type === 'put' && operation.lease) leases.set(operation.lease, operation.lease);
  }
  return leases.values();
}

/**
 * The leases that a tenant has granted. Each has an entry: a key that is attached to the lease, so
 * that it is deleted with the lease. For other tenants the lease does not exist.
 */
class TenantLeases implements LeaseCheck {
  readonly #engine: Engine;
  readonly #prefix: Bytes;

  constructor(engine: Engine, prefix: Bytes) {
    this.#engine = engine;
    this.#prefix = prefix;
  }

  /** Adds an entry. If that fails, the lease is revoked, because it would belong to no tenant. */
  async add(id: LeaseId, call: CallOptions | undefined): Promise<Header> {
    const entry: TxnRequest = { success: [{ type: 'put', key: this.#key(id), lease: id }] };
    try {
      return (await this.#engine.txn(entry, call)).header;
    } catch (error) {
      this.#engine.revokeLease(id).catch(() => {});
      throw error;
    }
  }

  async require(id: LeaseId, call: CallOptions | undefined): Promise<void> {
    const { kvs } = await this.#engine.range({ key: this.#key(id), keysOnly: true }, call);
    if (kvs.length > 0) return;
    throw leaseNotFound(id);
  }

  /**
   * Checks again at the commit. While a write waits after `require`, its lease may end, and another tenant may choose
   * the same id.
   */
  checkedAtCommit(
    write: TxnRequest | LeaseId,
    call: CallOptions | undefined,
  ): CallOptions | undefined {
    const ids = typeof write === 'bigint' ? [write] : [...leasesOf(write)];
    if (ids.length === 0) return call;
    const authorize: CallOptions['authorize'] = (present) => {
      call?.authorize?.(present);
      const lost = ids.find((id) => present?.firstKeys(id, [{ key: this.#key(id) }]).length === 0);
      if (lost !== undefined) throw leaseNotFound(lost);
    };
    return { ...call, authorize };
  }

  #key(id: LeaseId): Bytes {
    return concatBytes(this.#prefix, utf8(leaseHex(id)));
  }
}
