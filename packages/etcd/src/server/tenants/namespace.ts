/**
 * A view of the store in which a caller only sees its own keys.
 *
 * Keys are translated to their stored form in requests, and translated back in responses. Ranges
 * are clipped to the namespace, even open-ended ones. All namespaces share one sequence of
 * revisions.
 */

import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { type Bytes, concatBytes } from 'holdfast/internal';
import { escapedLength, startsWith } from '../../base/keys.ts';
import type { CallOptions, Kv, LeaseKeys } from '../../kv/contract.ts';
import type { LeaseInfo, LeaseKeysRequest } from '../../kv/model/lease.ts';
import { type KeyRange, prefixEnd } from '../../kv/model/range.ts';
import type {
  Compare,
  KeyValue,
  LeaseId,
  Operation,
  OperationResult,
  RangeResult,
  TxnRequest,
  TxnResult,
} from '../../kv/model/transaction.ts';
import { someCompare, someOperation } from '../../kv/model/txn-contents.ts';
import { relayWatch } from '../../kv/model/watch/relay.ts';
import type { Watch, WatchBatch, WatchRequest } from '../../kv/model/watch/watch.ts';
import { joinDeletes, keepPermanentKeys } from './permanent-keys.ts';
import type { WritesInProgress } from './writes-in-progress.ts';

export abstract class Namespace {
  /** Converted batches. Watches that share a stored batch also share the converted one. */
  readonly #batches = new WeakMap<WatchBatch, WatchBatch>();
  /** Bytes that the namespace adds to every key. */
  abstract readonly overhead: number;
  /** Returns the stored form of a key. Throws if the key is outside of the namespace. */
  abstract storedKey(key: Bytes): Bytes;
  /** Returns the stored form of a range, cut to the namespace. */
  abstract storedRange<T extends KeyRange>(range: T): T;
  /** Returns the caller's form of a stored key. */
  abstract callerKey(key: Bytes): Bytes;
  abstract owns(stored: Bytes): boolean;

  txn({ compare = [], success = [], failure = [] }: TxnRequest): TxnRequest {
    return {
      compare: compare.map((range): Compare => this.storedRange(range)),
      success: success.map((operation) => this.#operation(operation)),
      failure: failure.map((operation) => this.#operation(operation)),
    };
  }

  /** Lets `authorize` see the keys of leases in the caller's form. */
  options<T extends CallOptions>(call: T | undefined): T | undefined {
    const authorize = call?.authorize;
    if (!authorize) return call;
    const view = (leases: LeaseKeys): LeaseKeys => ({
      firstKeys: (lease, ranges) => {
        const stored = ranges.map((range) => this.storedRange(range));
        return leases.firstKeys(lease, stored).map((key) => this.callerKey(key));
      },
    });
    return { ...call, authorize: (leases) => authorize(leases && view(leases)) };
  }

  #operation(operation: Operation): Operation {
    switch (operation.type) {
      case 'put':
        return { ...operation, key: this.storedKey(operation.key) };
      case 'txn':
        return { type: 'txn', ...this.txn(operation) };
      default:
        return this.storedRange(operation);
    }
  }

  /** Returns the result of a transaction with the caller's keys. */
  async txnResult(stored: Promise<TxnResult>): Promise<TxnResult> {
    const result = await stored;
    return { ...result, results: result.results.map((inner) => this.#result(inner)) };
  }

  #kv(kv: KeyValue): KeyValue {
    return { ...kv, key: this.callerKey(kv.key) };
  }

  rangeResult<T extends Pick<RangeResult, 'kvs'>>(result: T): T {
    return { ...result, kvs: result.kvs.map((kv) => this.#kv(kv)) };
  }

  #result(result: OperationResult): OperationResult {
    switch (result.type) {
      case 'range':
        return this.rangeResult(result);
      case 'put':
        return { ...result, prevKv: result.prevKv && this.#kv(result.prevKv) };
      case 'delete':
        return { ...result, prevKvs: result.prevKvs.map((kv) => this.#kv(kv)) };
      case 'txn':
        return { ...result, results: result.results.map((inner) => this.#result(inner)) };
    }
  }

  #batch(stored: WatchBatch): WatchBatch {
    const known = this.#batches.get(stored);
    if (known) return known;
    const { header, events } = stored;
    const own = events.map(({ type, kv, prevKv }) => ({
      type,
      kv: this.#kv(kv),
      prevKv: prevKv && this.#kv(prevKv),
    }));
    const batch = { header, events: own };
    this.#batches.set(stored, batch);
    return batch;
  }

  /** For a watch, an empty key means the first key. */
  watch(request: WatchRequest): WatchRequest {
    return this.storedRange(
      request.key.length === 0 ? { ...request, key: Uint8Array.of(0) } : request,
    );
  }

  /** Returns a watch whose events have the caller's keys. */
  view(watch: Watch): Watch {
    return relayWatch(watch, { convert: (batch) => [this.#batch(batch)] });
  }
}

/** The keys of a tenant. They are stored below one prefix, which the tenant does not see. */
export class TenantNamespace extends Namespace {
  readonly overhead: number;
  readonly #prefix: Bytes;
  readonly #end: Bytes;

  constructor(prefix: Bytes) {
    super();
    this.#prefix = prefix;
    this.#end = prefixEnd(prefix);
    this.overhead = escapedLength(prefix);
  }

  storedKey(key: Bytes): Bytes {
    // Refuse an empty key here: with the prefix it would be valid, so the store would accept it.
    if (key.length === 0) throw new HoldfastError('key-empty', "A key can't be empty.");
    return concatBytes(this.#prefix, key);
  }

  storedRange<T extends KeyRange>(range: T): T {
    const { key, end } = range;
    if (!end || end.length === 0) return { ...range, key: this.storedKey(key) };
    const everything = end.length === 1 && end[0] === 0;
    return {
      ...range,
      key: this.storedKey(key),
      end: everything ? this.#end : this.storedKey(end),
    };
  }

  callerKey(key: Bytes): Bytes {
    return key.subarray(this.#prefix.length);
  }

  owns(stored: Bytes): boolean {
    return startsWith(stored, this.#prefix);
  }
}

/** Start of the public keys. Keys that begin with a zero byte belong to the server. */
export const PUBLIC_START: Bytes = Uint8Array.of(1);

const isForeign = ({ key }: KeyRange): boolean => key[0] === 0;

/** The keys of users without a tenant. They are stored unchanged. Keys of the server are hidden. */
export class PublicNamespace extends Namespace {
  readonly overhead = 0;

  storedKey(key: Bytes): Bytes {
    if (this.owns(key)) return key;
    throw invalidArgument(
      'Keys that start with a zero byte are reserved for the server. Choose a different key.',
    );
  }

  storedRange<T extends KeyRange>(range: T): T {
    const { key, end } = range;
    if (!end || end.length === 0) this.storedKey(key);
    return this.owns(key) ? range : { ...range, key: PUBLIC_START };
  }

  callerKey(key: Bytes): Bytes {
    return key;
  }

  owns(stored: Bytes): boolean {
    return stored[0] !== 0;
  }

  override txn(request: TxnRequest): TxnRequest {
    const hasForeign = someOperation(request, isForeign) || someCompare(request, isForeign);
    return hasForeign ? super.txn(request) : request;
  }

  /** Does not hide the server's keys from `authorize`, because such a key shows that the lease belongs to a tenant. */
  override options<T>(call: T): T {
    return call;
  }

  // Results never contain the server's internal keys, so they don't need to be translated.

  override txnResult(stored: Promise<TxnResult>): Promise<TxnResult> {
    return stored;
  }

  override rangeResult<T>(result: T): T {
    return result;
  }

  override view(watch: Watch): Watch {
    return watch;
  }
}

export interface LeaseCheck {
  /** Returns options that refuse a transaction or a revocation if it names a lease of another namespace. */
  checkedAtCommit(
    write: TxnRequest | LeaseId,
    call: CallOptions | undefined,
  ): CallOptions | undefined;
}

/** Returns a view of the store for one namespace. */
export function namespaced(
  kv: Kv,
  namespace: Namespace,
  writes: WritesInProgress,
  leases?: LeaseCheck,
): Kv {
  const { synchronous, operator } = kv;
  const optionsOf = (write: TxnRequest | LeaseId, call: CallOptions | undefined) => {
    const own = namespace.options(call);
    return leases ? leases.checkedAtCommit(write, own) : own;
  };
  return {
    capabilities: {
      ...kv.capabilities,
      keyBytesMax: kv.capabilities.keyBytesMax - namespace.overhead,
    },
    range: async (request, call) =>
      namespace.rangeResult(await kv.range(namespace.storedRange(request), call)),
    txn: (request, call) => {
      try {
        const own = optionsOf(request, call);
        const kept = keepPermanentKeys(request);
        const stored = writes.add(kv.txn(namespace.txn(kept), own));
        const result = namespace.txnResult(stored);
        return kept === request ? result : result.then((answer) => joinDeletes(request, answer));
      } catch (error) {
        return Promise.reject(error);
      }
    },
    watch: (request, call) => namespace.view(kv.watch(namespace.watch(request), call)),
    grantLease: (request, call) => writes.add(kv.grantLease(request, call)),
    keepAlive: (id, call) => kv.keepAlive(id, call),
    revokeLease: (id, call) => writes.add(kv.revokeLease(id, optionsOf(id, call))),
    leaseInfo: (id, call) => leaseInfo(kv, namespace, id, call),
    compact: (revision, call) => kv.compact(revision, call),
    raiseEpoch: (epochNumber, call) => kv.raiseEpoch(epochNumber, call),
    status: (call) => kv.status(call),
    ...(synchronous && {
      synchronous: {
        range: (request) => {
          const result = synchronous.range(namespace.storedRange(request));
          return result && namespace.rangeResult(result);
        },
        keepAlive: (id) => synchronous.keepAlive(id),
      },
    }),
    close: () => kv.close(),
    [Symbol.asyncDispose]: () => kv.close(),
    ...(operator && { operator }),
  };
}

async function leaseInfo(
  kv: Kv,
  namespace: Namespace,
  id: LeaseId,
  call: (CallOptions & LeaseKeysRequest) | undefined,
): Promise<LeaseInfo> {
  const firstIn = call?.firstIn?.map((range) => namespace.storedRange(range));
  const info = await kv.leaseInfo(id, firstIn ? { ...call, firstIn } : call);
  if (!info.keys) return info;
  const own = info.keys.filter((key) => namespace.owns(key));
  return { ...info, keys: own.map((key) => namespace.callerKey(key)) };
}
