/**
 * Known bugs of other lock clients, planted into ours. Each one wraps the engine and changes
 * requests or answers, so that the client behaves as if it had the bug. The simulation must detect
 * every one of them.
 */
import { text, utf8 } from '../../../src/base/bytes.ts';
import { sleep } from '../../../src/base/clock.ts';
import type { Leader } from '../../../src/client/recipes/election.ts';
import type { CallOptions, Kv } from '../../../src/kv/contract.ts';
import type { LeaseGrant, LeaseGrantRequest, LeaseRenewal } from '../../../src/kv/model/lease.ts';
import { prefixRange } from '../../../src/kv/model/range.ts';
import type {
  Compare,
  LeaseId,
  Operation,
  OperationResult,
  PutOperation,
  RangeRequest,
  RangeResult,
  TxnRequest,
  TxnResult,
} from '../../../src/kv/model/transaction.ts';
import type { Watch, WatchBatch, WatchRequest } from '../../../src/kv/model/watch/watch.ts';
import { HoldfastError } from '../../../src/model/errors.ts';
import { tokenAt } from '../../../src/model/token.ts';
import { KvWrapper } from '../kv/kv-wrapper.ts';
import type { ProcessClock } from './process-clock.ts';
import type { Observe } from './scenario.ts';
import type { SimulatedProcess, WrapEngine } from './world.ts';

export interface PlantedBug {
  readonly name: string;
  /** The projects and issues in which the bug occurred. */
  readonly seen: string;
  readonly wrap?: WrapEngine;
  readonly clocksStopInPause?: boolean;
  readonly observe?: Observe;
}

type SendTxn = (request: TxnRequest) => Promise<TxnResult>;

/** Wraps an engine so that all transactions go through `change`. */
function changingTxn(
  change: (request: TxnRequest, send: SendTxn) => Promise<TxnResult>,
): WrapEngine {
  return (engine) =>
    new (class extends KvWrapper {
      override txn(request: TxnRequest, options?: CallOptions): Promise<TxnResult> {
        return change(request, (changed) => this.inner.txn(changed, options));
      }
    })(engine);
}

class ChangedRenewal extends KvWrapper {
  readonly #renew: (send: () => Promise<LeaseRenewal>, id: LeaseId) => Promise<LeaseRenewal>;

  constructor(
    inner: Kv,
    renew: (send: () => Promise<LeaseRenewal>, id: LeaseId) => Promise<LeaseRenewal>,
  ) {
    super(inner);
    this.#renew = renew;
  }

  override keepAlive(id: LeaseId, options?: CallOptions): Promise<LeaseRenewal> {
    return this.#renew(() => this.inner.keepAlive(id, options), id);
  }
}

/** Reports longer TTLs than the authority has granted. `more` computes them. */
class LongerTtl extends KvWrapper {
  readonly #more: (ttlMs: number, sentAtMs: number) => number;
  readonly #clock: ProcessClock;

  constructor(inner: Kv, clock: ProcessClock, more: (ttlMs: number, sentAtMs: number) => number) {
    super(inner);
    this.#clock = clock;
    this.#more = more;
  }

  override async grantLease(
    request: LeaseGrantRequest,
    options?: CallOptions,
  ): Promise<LeaseGrant> {
    const sentAtMs = this.#clock.now();
    const grant = await this.inner.grantLease(request, options);
    return { ...grant, ttlMs: this.#more(grant.ttlMs, sentAtMs) };
  }

  override async keepAlive(id: LeaseId, options?: CallOptions): Promise<LeaseRenewal> {
    const sentAtMs = this.#clock.now();
    const renewal = await this.inner.keepAlive(id, options);
    return { ...renewal, ttlMs: this.#more(renewal.ttlMs, sentAtMs) };
  }
}

/** Observes an election by polling a replica that lags behind. */
async function* staleObserver(
  { client, clock, random }: SimulatedProcess,
  signal: AbortSignal,
): AsyncGenerator<Leader | undefined, void, undefined> {
  const { engine } = client;
  while (!signal.aborted) {
    await sleep(clock, 500 + random.next() * 5_000);
    const range = { ...prefixRange(utf8('election/')), sortTarget: 'create' } as const;
    try {
      const { header } = await engine.range({ ...range, countOnly: true });
      const revision = Math.max(1, header.revision - random.integer(0, 60));
      const { kvs } = await engine.range({ ...range, revision });
      const [first] = kvs;
      const token = first && tokenAt(header, first.createRevision);
      yield token === undefined ? undefined : { ...first!, text: text(first!.value), token };
    } catch (error) {
      if (!HoldfastError.is(error)) throw error;
    }
  }
}

/** The transaction that acquires a free lock, or puts a waiting claim into its queue. */
function isEntry({ compare = [], failure = [] }: TxnRequest): boolean {
  return compare.some((one) => one.end !== undefined) && failure[0]?.type === 'txn';
}

/** The transaction that reads the client's own claim again, and may mark it as held. */
function isConfirmation({ compare = [], success = [], failure }: TxnRequest): boolean {
  const own = compare.every((one) => one.target === 'create' && one.value > 0);
  return own && compare.length > 0 && !failure && success.every((one) => one.type === 'txn');
}

/** The transaction that deletes claims and closes their attempts. */
function isRelease({ compare, success = [], failure }: TxnRequest): boolean {
  return !compare && !failure && success.some((one) => one.type === 'delete');
}

function withoutAttemptChecks(compare: readonly Compare[] | undefined): Compare[] {
  return (compare ?? []).filter(({ key }) => !text(key).includes('/attempt/'));
}

function queuePrefix(key: Uint8Array): Uint8Array {
  return key.subarray(0, key.lastIndexOf(0x2f) + 1);
}

function mapPuts(
  operations: readonly Operation[],
  change: (put: PutOperation) => PutOperation,
): Operation[] {
  return operations.map((one): Operation => {
    if (one.type === 'put') return change(one);
    if (one.type !== 'txn') return one;
    return { ...one, success: mapPuts(one.success ?? [], change) };
  });
}

function hangAfterBreak(watch: Watch): Watch {
  const iterate = (): AsyncIterator<WatchBatch> => {
    const inner = watch[Symbol.asyncIterator]();
    return { next: () => inner.next().catch(() => new Promise<never>(() => {})) };
  };
  return {
    created: watch.created,
    requestProgress: () => watch.requestProgress(),
    close: () => watch.close(),
    [Symbol.asyncDispose]: () => watch.close(),
    [Symbol.asyncIterator]: iterate,
  };
}

/** Rewrites the results of a retried request, so that its first attempt seems to have had no effect. */
function asRefused(results: readonly OperationResult[]): readonly OperationResult[] {
  const [, ...reads] = results;
  return [{ type: 'txn', succeeded: true, results: [] }, ...reads];
}

const FORGOTTEN_LEASES = new WeakMap<Kv, LeaseId>();

export const PLANTED_BUGS: readonly PlantedBug[] = [
  {
    name: 'a waiter does not read its own claim again when its turn comes',
    seen: 'etcd 11456, 9921, 12547; the election recipe in every release',
    wrap: changingTxn(async (request, send) => {
      const answer = await send(request);
      return isConfirmation(request) ? { ...answer, succeeded: true } : answer;
    }),
  },
  {
    name: 'the deadline is counted from the receipt of the answer, not from the request',
    seen: "Go's and Java's etcd clients (G7)",
    wrap: (engine, clock) =>
      new LongerTtl(engine, clock, (ttl, sentAt) => ttl + clock.now() - sentAt),
  },
  {
    name: 'the deadline is twice the TTL away',
    seen: 'npm etcd3 (G7)',
    wrap: (engine, clock) => new LongerTtl(engine, clock, (ttl) => ttl * 2),
  },
  {
    name: 'a renewal of an ended lease is reported as a success',
    seen: 'etcd 20590, 20616, 21638',
    wrap: (engine) =>
      new ChangedRenewal(engine, async (send, id) => {
        try {
          return await send();
        } catch (error) {
          if (!HoldfastError.is(error, 'lease-not-found')) throw error;
          return { id, ttlMs: 1e9, header: { revision: 0, era: 0 } };
        }
      }),
  },
  {
    name: 'a renewal without an answer counts as a success',
    seen: 'redisson 5698, ClickHouse 116690',
    wrap: (engine) =>
      new ChangedRenewal(engine, async (send, id) => {
        try {
          return await send();
        } catch (error) {
          if (!HoldfastError.is(error, 'unavailable')) throw error;
          return { id, ttlMs: 1e9, header: { revision: 0, era: 0 } };
        }
      }),
  },
  {
    name: 'the clock does not count the time while the process is suspended',
    seen: 'leapmux 403, etcd 12291',
    clocksStopInPause: true,
  },
  {
    name: 'a release deletes all claims of the lock',
    seen: "etcd's Unlock deletes any key; node-redlock 369",
    wrap: changingTxn((request, send) => {
      if (!isRelease(request)) return send(request);
      const success = (request.success ?? []).map((one): Operation => {
        if (one.type !== 'delete') return one;
        return { type: 'delete', ...prefixRange(queuePrefix(one.key)) };
      });
      return send({ success });
    }),
  },
  {
    name: 'a request that arrives after its attempt has ended is carried out',
    seen: 'our own semaphore, once and barrier; a PostgreSQL client that sent a batch again',
    wrap: changingTxn((request, send) =>
      send({
        ...request,
        compare: withoutAttemptChecks(request.compare),
        failure: (request.failure ?? []).map((one) =>
          one.type === 'txn' ? { ...one, compare: withoutAttemptChecks(one.compare) } : one,
        ),
      }),
    ),
  },
  {
    name: 'claims are attached to no lease',
    seen: 'locks stuck after a crash: consul 1290, live-mutex 17',
    wrap: changingTxn((request, send) =>
      send({
        ...request,
        success: mapPuts(request.success ?? [], (put) => ({ ...put, lease: 0n })),
        failure: mapPuts(request.failure ?? [], (put) => ({ ...put, lease: 0n })),
      }),
    ),
  },
  {
    name: 'claims are attached to a lease that is never renewed',
    seen: 'dotnet-etcd 321: lease 0 in Lock and Campaign',
    wrap: (engine) => {
      const attach = async (): Promise<LeaseId> => {
        const { id } = await engine.grantLease({ ttlMs: 60_000 });
        FORGOTTEN_LEASES.set(engine, id);
        return id;
      };
      const change = changingTxn(async (request, send) => {
        if (!isEntry(request)) return await send(request);
        const lease = FORGOTTEN_LEASES.get(engine) ?? (await attach());
        const put = (one: PutOperation): PutOperation => ({ ...one, lease });
        return await send({
          ...request,
          success: mapPuts(request.success ?? [], put),
          failure: mapPuts(request.failure ?? [], put),
        }).catch((error: unknown) => {
          FORGOTTEN_LEASES.delete(engine);
          throw HoldfastError.is(error, 'lease-not-found')
            ? new HoldfastError('unavailable', 'again')
            : error;
        });
      });
      return change(engine, undefined as never);
    },
  },
  {
    name: 'a waiter takes the lock when its predecessor is gone, without checking for another one',
    seen: 'curator 1121, 1193; every waiter must find its next predecessor',
    wrap: (engine) =>
      new (class extends KvWrapper {
        override async range(request: RangeRequest, options?: CallOptions): Promise<RangeResult> {
          const answer = await this.inner.range(request, options);
          return request.maxCreateRevision ? { ...answer, kvs: [], more: false } : answer;
        }
      })(engine),
  },
  {
    name: 'the lock is taken without checking for a holder',
    seen: 'rust etcd-client 14: every campaign completes',
    wrap: changingTxn((request, send) =>
      send(isEntry(request) ? { ...request, compare: [] } : request),
    ),
  },
  {
    name: 'a waiting claim is marked as held',
    seen: 'local state wrong after a connection loss: curator 727',
    wrap: changingTxn((request, send) => {
      const [hold] = request.success ?? [];
      if (!isEntry(request) || hold?.type !== 'put') return send(request);
      const { value } = hold;
      if (!value || !text(value).includes('holdfast-held')) return send(request);
      const failure = mapPuts(request.failure ?? [], (put) => ({ ...put, value }));
      return send({ ...request, failure });
    }),
  },
  {
    name: 'the token is the revision of a later answer',
    seen: "etcdctl exports the header's revision as ETCD_LOCK_REV",
    wrap: (engine, clock) => {
      const real = new Map<number, number>();
      return changingTxn(async (request, send) => {
        const compare = (request.compare ?? []).map((one) =>
          one.target === 'create' && real.has(one.value)
            ? { ...one, value: real.get(one.value)! }
            : one,
        );
        const answer = await send({ ...request, compare });
        if (!isEntry(request) || !answer.succeeded) return answer;
        const later = answer.header.revision + 5;
        real.set(later, answer.header.revision);
        return { ...answer, header: { ...answer.header, revision: later } };
      })(engine, clock);
    },
  },
  {
    name: 'an observer trusts a replica that lags behind',
    seen: 'etcd 15520, 17865; consul 5358',
    observe: staleObserver,
  },
  {
    name: 'an addition is repeated when its answer was lost',
    seen: 'etcd 18424, 12020; Jepsen on jetcd 0.8.2',
    wrap: changingTxn(async (request, send) => {
      const answer = await send(request);
      const counts = request.success?.some(
        (one) => 'key' in one && text(one.key).includes('/counter/'),
      );
      if (!counts || answer.succeeded) return answer;
      return { ...answer, results: asRefused(answer.results) };
    }),
  },
  {
    name: 'a broken watch is not replaced',
    seen: 'npm etcd3 31, 78, 114; etcd 8980',
    wrap: (engine) =>
      new (class extends KvWrapper {
        override watch(request: WatchRequest, options?: CallOptions): Watch {
          return hangAfterBreak(this.inner.watch(request, options));
        }
      })(engine),
  },
  {
    name: 'a watch begins at the current revision instead of the revision of the last read',
    seen: 'etcd 17529, 20655: events between read and watch are missed',
    wrap: (engine) =>
      new (class extends KvWrapper {
        override watch(request: WatchRequest, options?: CallOptions): Watch {
          return this.inner.watch({ ...request, startRevision: 0 }, options);
        }
      })(engine),
  },
];
