/**
 * Stores with one known bug each. Most are bugs that etcd really had. A conformance suite that
 * passes one of them would miss the real bug too.
 */

import { binaryString } from '../../../../../holdfast/src/base/bytes.ts';
import { HoldfastError } from '../../../../../holdfast/src/model/errors.ts';
import type { CallOptions, Kv } from '../../../../src/kv/contract.ts';
import { prefixRange } from '../../../../src/kv/model/range.ts';
import type {
  Compare,
  Header,
  KeyValue,
  LeaseId,
  Operation,
  RangeRequest,
  RangeResult,
  TxnRequest,
  TxnResult,
} from '../../../../src/kv/model/transaction.ts';
import { relayWatch } from '../../../../src/kv/model/watch/relay.ts';
import type { Watch, WatchBatch, WatchRequest } from '../../../../src/kv/model/watch/watch.ts';
import { KvWrapper } from '../../../kv/kv-wrapper.ts';

export interface Mutant {
  /** The bug, as a sentence. */
  readonly bug: string;
  /** The issue that reported the bug in another project. */
  readonly seen?: string;
  wrap(kv: Kv): Kv;
}

/** Makes a mutant that changes the batches of watches. `alter` is called once for each watch. */
function watchMutant(
  alter: (request: WatchRequest, kv: WatchAlterer) => (batch: WatchBatch) => readonly WatchBatch[],
): (kv: Kv) => Kv {
  return (kv) => new WatchAlterer(kv, alter);
}

/** Alters watches, and tracks the revisions that the mutants need. */
class WatchAlterer extends KvWrapper {
  readonly #alter: (
    request: WatchRequest,
    kv: WatchAlterer,
  ) => (batch: WatchBatch) => readonly WatchBatch[];
  revision = 0;
  compactRevision = 0;

  constructor(
    inner: Kv,
    alter: (request: WatchRequest, kv: WatchAlterer) => (b: WatchBatch) => readonly WatchBatch[],
  ) {
    super(inner);
    this.#alter = alter;
  }

  override async txn(request: TxnRequest, options?: CallOptions): Promise<TxnResult> {
    const result = await this.inner.txn(request, options);
    this.revision = result.header.revision;
    return result;
  }

  override async compact(revision: number): Promise<Header> {
    const header = await this.inner.compact(revision, { physical: true });
    this.compactRevision = revision;
    return header;
  }

  override watch(request: WatchRequest, options?: CallOptions): Watch {
    const watch = this.inner.watch(request, options);
    return relayWatch(watch, { convert: this.#alter(request, this) });
  }
}

class IgnoresFutureStart extends WatchAlterer {
  override watch(request: WatchRequest, options?: CallOptions): Watch {
    const future = (request.startRevision ?? 0) > this.revision;
    return this.inner.watch(future ? { ...request, startRevision: 0 } : request, options);
  }
}

class CompactRevisionUnreadable extends KvWrapper {
  #compactRevision = 0;

  override async compact(revision: number): Promise<Header> {
    const header = await this.inner.compact(revision);
    this.#compactRevision = revision;
    return header;
  }

  override range(request: RangeRequest): Promise<RangeResult> {
    const { revision = 0 } = request;
    if (revision > 0 && revision <= this.#compactRevision) {
      const compactRevision = this.#compactRevision;
      return Promise.reject(new HoldfastError('compacted', 'compacted', { compactRevision }));
    }
    return this.inner.range(request);
  }
}

class RevokesKeyByKey extends KvWrapper {
  override async revokeLease(id: LeaseId, options?: CallOptions): Promise<Header> {
    const { keys = [] } = await this.inner.leaseInfo(id, { keys: true });
    for (const key of keys) await this.inner.txn({ success: [{ type: 'delete', key }] });
    return this.inner.revokeLease(id, options);
  }
}

/** Adds the versions that the key had before it was deleted. */
class KeepsVersionAfterDelete extends KvWrapper {
  readonly #lives = new Map<string, KeyValue>();

  override async range(request: RangeRequest, options?: CallOptions): Promise<RangeResult> {
    const result = await this.inner.range(request, options);
    return { ...result, kvs: result.kvs.map((kv) => this.#age(kv)) };
  }

  #age(kv: KeyValue): KeyValue {
    const name = binaryString(kv.key);
    const former = this.#lives.get(name);
    if (!former || former.createRevision >= kv.createRevision) this.#lives.set(name, kv);
    else return { ...kv, version: kv.version + former.version };
    return kv;
  }
}

class RenewsExpiredLeases extends KvWrapper {
  override async keepAlive(id: LeaseId, options?: CallOptions) {
    try {
      return await this.inner.keepAlive(id, options);
    } catch (error) {
      if (!HoldfastError.is(error, 'lease-not-found')) throw error;
      const { header } = await this.inner.status();
      return { header, id, ttlMs: 5_000 };
    }
  }
}

class LeaseInfoRenews extends KvWrapper {
  override async leaseInfo(id: LeaseId, options?: CallOptions & { readonly keys?: boolean }) {
    await this.inner.keepAlive(id);
    return this.inner.leaseInfo(id, options);
  }
}

class CountsAfterLimit extends KvWrapper {
  override async range(request: RangeRequest, options?: CallOptions): Promise<RangeResult> {
    const result = await this.inner.range(request, options);
    return request.countOnly ? result : { ...result, count: result.kvs.length };
  }
}

class SortsAfterLimit extends KvWrapper {
  override async range(request: RangeRequest, options?: CallOptions): Promise<RangeResult> {
    const { limit = 0 } = request;
    if (limit === 0 || request.sortTarget !== 'mod') return this.inner.range(request, options);
    const { sortTarget: _target, sortOrder: _order, ...unsorted } = request;
    const result = await this.inner.range(unsorted, options);
    const sign = request.sortOrder === 'descend' ? -1 : 1;
    const kvs = [...result.kvs].sort((a, b) => sign * (a.modRevision - b.modRevision));
    return { ...result, kvs };
  }
}

/** Acknowledges every tenth simple put without storing it. */
class LosesWrites extends KvWrapper {
  #count = 0;

  override async txn(request: TxnRequest, options?: CallOptions): Promise<TxnResult> {
    const [only] = request.success ?? [];
    const losable = request.success?.length === 1 && only?.type === 'put' && !only.prevKv;
    if (!losable || ++this.#count % 10 !== 0) return this.inner.txn(request, options);
    const { header } = await this.inner.range({ ...prefixRange(only.key), limit: 1 });
    const revision = header.revision + 1;
    const results = [{ type: 'put', prevKv: undefined }] as const;
    return { header: { ...header, revision }, succeeded: true, results };
  }
}

/** Answers every tenth read from the previous revision. */
class StaleReads extends KvWrapper {
  #count = 0;

  override async range(request: RangeRequest, options?: CallOptions): Promise<RangeResult> {
    const result = await this.inner.range(request, options);
    const { revision } = result.header;
    if (++this.#count % 10 !== 0 || request.revision || revision < 3) return result;
    const stale = await this.inner
      .range({ ...request, revision: revision - 1 }, options)
      .catch(() => result);
    return { ...stale, header: { ...stale.header, revision: revision - 1 } };
  }
}

class IgnoresUnknownLeases extends KvWrapper {
  override async txn(request: TxnRequest, options?: CallOptions): Promise<TxnResult> {
    try {
      return await this.inner.txn(request, options);
    } catch (error) {
      if (!HoldfastError.is(error, 'lease-not-found')) throw error;
      const bare = (op: Operation): Operation => (op.type === 'put' ? { ...op, lease: 0n } : op);
      return this.inner.txn({ ...request, success: (request.success ?? []).map(bare) }, options);
    }
  }
}

/** Commits a nested transaction after the outer one, in its own revision. */
class SplitsNestedTxns extends KvWrapper {
  override async txn(request: TxnRequest, options?: CallOptions): Promise<TxnResult> {
    const nested = request.success?.at(-1);
    if (nested?.type !== 'txn' || request.success?.length === 1) {
      return this.inner.txn(request, options);
    }
    const success = request.success!.slice(0, -1);
    const outer = await this.inner.txn({ ...request, success }, options);
    if (!outer.succeeded) return outer;
    const inner = await this.inner.txn(nested, options);
    const { succeeded, results } = inner;
    const whole = [...outer.results, { type: 'txn', succeeded, results } as const];
    return { header: inner.header, succeeded: true, results: whole };
  }
}

/**
 * Evaluates nested "does not exist" comparisons as if the puts of the outer transaction were
 * already visible.
 */
class ComparesAfterWrites extends KvWrapper {
  override async txn(request: TxnRequest, options?: CallOptions): Promise<TxnResult> {
    const made = new Set(
      (request.success ?? []).flatMap((op) => (op.type === 'put' ? [binaryString(op.key)] : [])),
    );
    const late = (compare: Compare): Compare =>
      compare.target === 'version' && compare.value === 0 && made.has(binaryString(compare.key))
        ? { ...compare, value: -1 }
        : compare;
    const success = (request.success ?? []).map(
      (op): Operation => (op.type === 'txn' ? { ...op, compare: op.compare?.map(late) ?? [] } : op),
    );
    return this.inner.txn({ ...request, success }, options);
  }
}

export const MUTANTS: readonly Mutant[] = [
  {
    bug: 'drops a batch of a busy watcher and goes on',
    seen: 'etcd-io/etcd#17529',
    wrap: watchMutant(() => {
      let count = 0;
      return (batch) => (batch.events.length > 0 && ++count % 5 === 0 ? [] : [batch]);
    }),
  },
  {
    bug: 'delivers a batch twice',
    seen: 'etcd-io/etcd#17247',
    wrap: watchMutant(() => {
      let count = 0;
      return (batch) => (batch.events.length > 0 && ++count % 5 === 0 ? [batch, batch] : [batch]);
    }),
  },
  {
    bug: 'goes back to the start of the watch',
    seen: 'etcd-io/etcd#15271',
    wrap: watchMutant(() => {
      const sent: WatchBatch[] = [];
      return (batch) => (sent.push(batch) === 4 ? [...sent] : [batch]);
    }),
  },
  {
    bug: 'sends progress ahead of the events it covers',
    seen: 'etcd-io/etcd#15220',
    wrap: watchMutant(() => (batch) => [{ header: batch.header, events: [] }, batch]),
  },
  {
    bug: 'sends progress below the start of a watch that starts at a future revision',
    seen: 'etcd-io/etcd#20221',
    wrap: watchMutant(({ startRevision = 0 }, { revision }) => {
      let early = startRevision > revision + 1;
      return (batch) => {
        const below = early ? [{ header: { revision, epochNumber: 0 }, events: [] }] : [];
        early = false;
        return [...below, batch];
      };
    }),
  },
  {
    bug: 'delivers old events to a watch that starts at a future revision',
    seen: 'etcd-io/etcd#20221',
    wrap: (kv) => new IgnoresFutureStart(kv, () => (batch) => [batch]),
  },
  {
    bug: 'leaves out the deletes of the compact revision',
    seen: 'etcd-io/etcd#19179',
    wrap: watchMutant(({ startRevision = 0 }, { compactRevision }) => (batch) => {
      if (startRevision !== compactRevision) return [batch];
      const events = batch.events.filter(
        ({ type, kv }) => type === 'put' || kv.modRevision !== compactRevision,
      );
      return [{ ...batch, events }];
    }),
  },
  {
    bug: 'splits a revision over two batches',
    wrap: watchMutant(
      () =>
        ({ header, events }) =>
          events.length < 2
            ? [{ header, events }]
            : [
                { header, events: events.slice(0, 1) },
                { header, events: events.slice(1) },
              ],
    ),
  },
  {
    bug: 'returns the new pair as the previous one',
    wrap: watchMutant(() => ({ header, events }) => {
      const wrong = events.map((event) => (event.prevKv ? { ...event, prevKv: event.kv } : event));
      return [{ header, events: wrong }];
    }),
  },
  {
    bug: 'ignores the filters of a watch while catching up',
    wrap: (kv) => {
      const loose = new WatchAlterer(kv, () => (batch) => [batch]);
      loose.watch = (request, options) =>
        kv.watch({ ...request, ...(request.startRevision && { noDelete: false }) }, options);
      return loose;
    },
  },
  {
    bug: 'refuses a read at the compact revision itself',
    seen: 'etcd-io/etcd#19179',
    wrap: (kv) => new CompactRevisionUnreadable(kv),
  },
  {
    bug: 'deletes the keys of a lease one by one',
    wrap: (kv) => new RevokesKeyByKey(kv),
  },
  {
    bug: 'does not reset the version of a deleted key',
    wrap: (kv) => new KeepsVersionAfterDelete(kv),
  },
  {
    bug: 'renews an expired lease',
    seen: 'etcd-io/etcd#20590',
    wrap: (kv) => new RenewsExpiredLeases(kv),
  },
  {
    bug: 'renews a lease when its TTL is queried',
    wrap: (kv) => new LeaseInfoRenews(kv),
  },
  {
    bug: 'accepts a put with an unknown lease and drops the lease',
    seen: 'etcd-io/etcd#14239',
    wrap: (kv) => new IgnoresUnknownLeases(kv),
  },
  {
    bug: 'counts only the keys within the limit',
    wrap: (kv) => new CountsAfterLimit(kv),
  },
  {
    bug: 'sorts after applying the limit',
    wrap: (kv) => new SortsAfterLimit(kv),
  },
  {
    bug: 'loses an acknowledged write',
    seen: 'etcd-io/etcd#14370',
    wrap: (kv) => new LosesWrites(kv),
  },
  {
    bug: 'answers a read from the past',
    seen: 'etcd-io/etcd#20418',
    wrap: (kv) => new StaleReads(kv),
  },
  {
    bug: 'commits a nested transaction separately',
    wrap: (kv) => new SplitsNestedTxns(kv),
  },
  {
    bug: 'evaluates nested comparisons after the writes of the transaction',
    wrap: (kv) => new ComparesAfterWrites(kv),
  },
];
