/**
 * Known bugs from other lock clients, injected into ours. Each one alters requests or responses so
 * that the client, backend, or etcd adapter behaves as if it had the bug. The simulation must catch
 * them all.
 */

import type { Kv } from '../../../packages/etcd/src/kv/contract.ts';
import type {
  Operation,
  RangeOperation,
  TxnRequest,
  TxnResult,
} from '../../../packages/etcd/src/kv/transaction.ts';
import { KvWrapper } from '../../../packages/etcd/test/kv/kv-wrapper.ts';
import {
  type Backend,
  type Batch,
  isTransient,
} from '../../../packages/holdfast/src/backend/contract.ts';
import { text } from '../../../packages/holdfast/src/base/bytes.ts';
import { sleep } from '../../../packages/holdfast/src/base/clock.ts';
import type { Leader } from '../../../packages/holdfast/src/client/primitives/election.ts';
import { HoldfastError } from '../../../packages/holdfast/src/model/errors.ts';
import { changeOperations, changeResults, ignoreNumbers, override } from '../overrides.ts';
import type { ScenarioOptions } from './scenario.ts';
import type { SimulatedProcess } from './world.ts';

export interface PlantedBug extends Omit<ScenarioOptions, 'seed'> {
  readonly name: string;
  /** The projects and issues in which the bug occurred. */
  readonly seen: string;
}

const isSessionLost = (error: unknown): boolean => HoldfastError.is(error, 'session-lost');

function ignoreFailedRenewals(backend: Backend, isIgnored: (error: unknown) => boolean): Backend {
  return override(backend, {
    renew: (session) =>
      backend
        .renew(session)
        .catch((error) => (isIgnored(error) ? undefined : Promise.reject(error))),
  });
}

function ignoreFailedNotices(backend: Backend, isIgnored: (error: unknown) => boolean): Backend {
  return override(backend, {
    async *notices(session, signal) {
      try {
        yield* backend.notices(session, signal);
      } catch (error) {
        if (!isIgnored(error)) throw error;
        await new Promise(() => {});
      }
    },
  });
}

/**
 * Plants a bug where a retried write reports a conflict with its own first attempt, so the client
 * applies it again.
 */
export function repeatLostWrites(backend: Backend): Backend {
  const sent = new WeakSet<Batch>();
  return override(backend, {
    async apply(batch, signal) {
      const isRepeated = sent.has(batch);
      sent.add(batch);
      const results = await backend.apply(batch, signal);
      return results.map((result) =>
        isRepeated && result.type === 'written' ? { type: 'conflict' } : result,
      );
    },
  });
}

/** Observes an election by polling replicas, some of which lag behind. */
async function* observeReplicas(
  { client, clock, random }: SimulatedProcess,
  signal: AbortSignal,
): AsyncIterable<Leader | undefined> {
  const states: (Leader | undefined)[] = [];
  while (!signal.aborted) {
    await sleep(clock, 500 + random.next() * 5_000);
    states.push(await client.election('election').leader());
    yield random.pick(states.slice(-4));
  }
}

function changeTxn(kv: Kv, change: (request: TxnRequest) => Promise<TxnResult>): Kv {
  return Object.assign(new KvWrapper(kv), { txn: change });
}

function changeReads(kv: Kv, change: (read: RangeOperation) => RangeOperation): Kv {
  const changeOne = (one: Operation): Operation => (one.type === 'range' ? change(one) : one);
  return changeTxn(kv, (request) =>
    kv.txn({ ...request, success: (request.success ?? []).map(changeOne) }),
  );
}

/** Plants a bug where the etcd adapter doesn't check a transaction's sequence number. */
export function ignoreSequence(kv: Kv): Kv {
  return changeTxn(kv, (request) =>
    kv.txn({
      ...request,
      compare: (request.compare ?? []).filter(({ key }) => !text(key).endsWith('/sequence')),
    }),
  );
}

export const PLANTED_BUGS: readonly PlantedBug[] = [
  {
    name: 'the deadline is measured from the response instead of the request',
    seen: "Go's and Java's etcd clients",
    wrap: (backend, clock) =>
      override(backend, {
        async open(request) {
          const sentAtMs = clock.now();
          const session = await backend.open(request);
          return { ...session, ttlMs: session.ttlMs + clock.now() - sentAtMs };
        },
      }),
  },
  {
    name: "the holder's deadline is twice as long as the TTL",
    seen: 'npm etcd3',
    wrap: (backend) =>
      override(backend, {
        open: async (request) => ({ ...(await backend.open(request)), ttlMs: 2 * request.ttlMs }),
      }),
  },
  {
    name: 'a renewal of an ended session is reported as a success',
    seen: 'etcd 20590, 20616, 21638',
    wrap: (backend) =>
      ignoreFailedNotices(ignoreFailedRenewals(backend, isSessionLost), isSessionLost),
  },
  {
    name: 'a renewal without a response counts as a success',
    seen: 'redisson 5698, ClickHouse 116690',
    wrap: (backend) => ignoreFailedRenewals(backend, isTransient),
  },
  {
    name: 'the clock does not count the time while the process is suspended',
    seen: 'leapmux 403, etcd 12291',
    clocksStopInPause: true,
  },
  {
    name: 'a release also removes the lock request of another holder',
    seen: "etcd's Unlock deletes any key; node-redlock 369",
    wrap: (backend) =>
      override(backend, {
        async apply(batch) {
          if (!batch.operations.some(({ type }) => type === 'release'))
            return await backend.apply(batch);
          const token =
            (await backend.queues({ exactly: ['lock'] })).items[0]?.holders[0]?.token ?? 0;
          const removal = {
            type: 'break',
            hold: { name: 'lock', token, generation: 0 },
            note: '',
          } as const;
          return (
            await backend.apply({ ...batch, operations: [...batch.operations, removal] })
          ).slice(0, -1);
        },
      }),
  },
  {
    name: 'a delayed batch is still applied',
    seen: 'our own semaphore, once and barrier; a PostgreSQL client that sent a batch again',
    wrapStore: ignoreNumbers,
  },
  {
    name: 'lock requests outlive their session',
    seen: 'locks stuck after a crash: consul 1290, live-mutex 17',
    wrap: (backend) =>
      override(backend, {
        open: async (request) => ({
          ...(await backend.open({ ...request, ttlMs: 1e12 })),
          ttlMs: request.ttlMs,
        }),
        end: async () => {},
      }),
  },
  {
    name: 'lock requests belong to a session that is never renewed',
    seen: 'dotnet-etcd 321: lease 0 in Lock and Campaign',
    wrap: (backend) => override(backend, { renew: async () => void (await backend.status()) }),
  },
  {
    name: 'the lock is taken without checking for a holder',
    seen: 'rust etcd-client 14: every campaign completes',
    wrap: (backend) =>
      changeOperations(backend, (one) =>
        one.type === 'request' ? { ...one, mode: 'shared' } : one,
      ),
  },
  {
    name: 'a waiting lock request is marked as held',
    seen: 'local state wrong after a connection loss: curator 727',
    wrap: (backend) =>
      changeResults(backend, (result, one) => {
        if (one.type !== 'request' || result.type !== 'requested') return result;
        return {
          ...result,
          notices: one.names.map((name) => ({ id: one.id, name, state: 'held' })),
        };
      }),
  },
  {
    name: 'the token comes from a later response',
    seen: "etcdctl exports the header's revision as ETCD_LOCK_REV",
    wrap: (backend) =>
      override(backend, {
        async apply(batch) {
          const results = await backend.apply(batch);
          const { lastToken } = await backend.status();
          return results.map((result) =>
            result.type === 'requested' ? { ...result, token: lastToken } : result,
          );
        },
      }),
  },
  {
    name: 'an observer trusts a replica that lags behind',
    seen: 'etcd 15520, 17865; consul 5358',
    observe: observeReplicas,
  },
  {
    name: 'an addition is applied again when its response is lost',
    seen: 'etcd 18424, 12020; Jepsen on jetcd 0.8.2',
    wrap: repeatLostWrites,
  },
  {
    name: 'a broken stream is not replaced',
    seen: 'npm etcd3 31, 78, 114; etcd 8980',
    wrap: (backend) => ignoreFailedNotices(backend, isTransient),
  },
  {
    name: 'a new stream misses earlier events',
    seen: 'etcd 17529, 20655',
    wrap: (backend) =>
      override(backend, {
        async *notices(session, signal) {
          let items = 0;
          for await (const notices of backend.notices(session, signal))
            if (items++ > 0) yield notices;
        },
      }),
  },
  {
    name: 'on etcd, a waiter does not check its own lock request when its turn comes',
    seen: 'etcd 11456, 9921, 12547; the election primitive in every release',
    backend: 'etcd',
    wrapKv: (kv) =>
      changeTxn(kv, async (request) => {
        const response = await kv.txn(request);
        const isConfirmation =
          request.compare?.[0]?.target === 'create' && request.compare[0].value > 0;
        return isConfirmation ? { ...response, succeeded: true } : response;
      }),
  },
  {
    name: 'on etcd, a waiter takes the lock when its predecessor is gone, without checking for another one',
    seen: 'curator 1121, 1193',
    backend: 'etcd',
    wrapKv: (kv) =>
      changeReads(kv, (read) =>
        read.maxCreateRevision && !read.keysOnly ? { ...read, maxCreateRevision: 1 } : read,
      ),
  },
  {
    name: 'on etcd, a waiter misses a release between its read and its watch',
    seen: 'etcd 17529, 20655',
    backend: 'etcd',
    wrapKv: (kv) =>
      changeReads(kv, (read) =>
        read.maxCreateRevision && read.keysOnly
          ? { ...read, revision: read.maxCreateRevision }
          : read,
      ),
  },
  {
    name: 'on etcd, a delayed transaction is still applied',
    seen: 'our own semaphore, once and barrier',
    backend: 'etcd',
    wrapKv: ignoreSequence,
  },
];
