/**
 * Isolates a server's tenants from each other.
 *
 * A user named `acme/ann` belongs to the tenant `acme`. Each tenant's keys are stored under a
 * prefix that other tenants can't access, and a tenant can only use leases that it created. Quotas
 * are checked before a request reaches the store, so one tenant can't delay another's commits.
 * Users without a slash in their name don't belong to a tenant, and their keys aren't prefixed.
 */

import { type Clock, HoldfastError } from 'holdfast';
import { type Bytes, concatBytes, utf8 } from 'holdfast/internal';
import { IdMap } from '../../base/id-map.ts';
import type { CallOptions, Kv } from '../../kv/contract.ts';
import { leaseHex } from '../../kv/model/lease.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { Header, LeaseId, TxnRequest } from '../../kv/model/transaction.ts';
import { flattenTxn } from '../../kv/model/txn-contents.ts';
import { type LeaseCheck, namespaced, PublicNamespace, TenantNamespace } from './namespace.ts';
import { Quotas, type TenantLimits } from './quotas.ts';
import { limitRevisions } from './revision-limit.ts';
import { WritesInProgress } from './writes-in-progress.ts';

export class Tenants {
  /** The writes of all users. */
  readonly writes: WritesInProgress = new WritesInProgress();
  readonly #kv: Kv;
  readonly #clock: Clock;
  readonly #limits: TenantLimits;
  readonly #public: Kv;
  readonly #views = new Map<string, TenantParts>();

  constructor(kv: Kv, clock: Clock, limits: TenantLimits = {}) {
    this.#kv = kv;
    this.#clock = clock;
    this.#limits =
      kv.capabilities.name === 'etcd'
        ? withEtcdDefaults(limits)
        : { ...limits, revisionBytes: undefined };
    this.#public = namespaced(kv, new PublicNamespace(), this.writes);
  }

  async close(): Promise<void> {
    for (const { quotas } of this.#views.values()) await quotas.close();
  }

  /** Whether any tenant has keys or leases. */
  async hasData(): Promise<boolean> {
    return (await this.#kv.range({ ...prefixRange(utf8('\0t/')), countOnly: true })).count > 0;
  }

  view(tenant: string | undefined): Kv {
    return tenant === undefined ? this.#public : this.#partsOf(tenant).view;
  }

  /** A view of a tenant's keys without its limits. */
  withoutQuotas(tenant: string): Kv {
    return this.#partsOf(tenant).own;
  }

  #partsOf(tenant: string): TenantParts {
    const known = this.#views.get(tenant);
    if (known) return known;
    const [keys, leases] = [tenantPrefix(tenant, 'k'), tenantPrefix(tenant, 'l')];
    const { revisionBytes } = this.#limits;
    const kv = revisionBytes === undefined ? this.#kv : limitRevisions(this.#kv, revisionBytes);
    const quotas = new Quotas({ kv, keys, leases, clock: this.#clock }, this.#limits);
    const ownLeases = new TenantLeases(kv, leases);
    const own = namespaced(kv, new TenantNamespace(keys), this.writes, ownLeases);
    const view = tenantView({ own, leases: ownLeases, quotas });
    const parts = { own, view, quotas };
    this.#views.set(tenant, parts);
    return parts;
  }
}

interface TenantParts {
  /** A view of the tenant's keys without its limits. */
  readonly own: Kv;
  readonly view: Kv;
  readonly quotas: Quotas;
}

/** A full etcd stays full until an operator repairs it, so there every tenant has limits. */
function withEtcdDefaults(limits: TenantLimits): TenantLimits {
  const { keys = 100_000, leases = 100_000, bytes = 2 ** 26, revisionBytes = 2 ** 26 } = limits;
  return { ...limits, keys, leases, bytes, revisionBytes };
}

function tenantPrefix(tenant: string, section: 'k' | 'l'): Bytes {
  return concatBytes(Uint8Array.of(0), utf8(`t/${encodeURIComponent(tenant)}/${section}/`));
}

interface ViewOptions {
  readonly own: Kv;
  readonly leases: TenantLeases;
  readonly quotas: Quotas;
}

function tenantView({ own, leases, quotas }: ViewOptions): Kv {
  const { operator: _operator, synchronous, ...view } = own;
  return {
    ...view,
    range: (request, call) => quotas.request(() => own.range(request, call)),
    ...(synchronous && {
      synchronous: {
        range: (request) => quotas.rangeSync(() => synchronous.range(request)),
        // Only `keepAlive` below checks that the lease is the tenant's.
        keepAlive: () => undefined,
      },
    }),
    txn: async (request, call = {}) => {
      for (const lease of leasesOf(request)) await leases.require(lease, call);
      return quotas.txn(request, () => {
        // Its permission may have been revoked while it waited.
        call.authorize?.();
        return own.txn(request, call);
      });
    },
    watch: (request, call) => quotas.watch(() => own.watch(request, call)),
    grantLease: (request, call = {}) =>
      quotas.grant(async () => {
        call.authorize?.();
        const grant = await own.grantLease(request, call);
        return { ...grant, header: await leases.add(grant.id, call) };
      }),
    keepAlive: async (id, call) => {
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
    raiseEpoch: () => Promise.reject(notForTenants()),
  };
}

export function leaseNotFound(id: LeaseId): HoldfastError {
  return new HoldfastError(
    'lease-not-found',
    `Lease ${leaseHex(id)} doesn't exist. It may have expired or been revoked.`,
  );
}

function notForTenants(): HoldfastError {
  return new HoldfastError(
    'permission-denied',
    'Only an operator can do this, because all tenants share the revision history.',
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
  readonly #kv: Kv;
  readonly #prefix: Bytes;

  constructor(kv: Kv, prefix: Bytes) {
    this.#kv = kv;
    this.#prefix = prefix;
  }

  /** Adds an entry. If that fails, the lease is revoked, because it would belong to no tenant. */
  async add(id: LeaseId, call: CallOptions | undefined): Promise<Header> {
    const entry: TxnRequest = { success: [{ type: 'put', key: this.#key(id), lease: id }] };
    try {
      return (await this.#kv.txn(entry, call)).header;
    } catch (error) {
      this.#kv.revokeLease(id).catch(() => {});
      throw error;
    }
  }

  async require(id: LeaseId, call: CallOptions | undefined): Promise<void> {
    const { kvs } = await this.#kv.range({ key: this.#key(id), keysOnly: true }, call);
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
