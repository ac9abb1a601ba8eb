/**
 * Measures the throughput of concurrent workers running an operation, such as acquiring and
 * releasing a lock.
 */

import type { Kv } from '../../packages/etcd/src/kv/contract.ts';
import { utf8 } from '../../packages/holdfast/src/base/bytes.ts';
import type { LockClient } from '../../packages/holdfast/src/client/client.ts';

export type Cycle = (worker: number) => Promise<unknown>;

export interface Rate {
  readonly perSecond: number;
  readonly medianMs: number;
}

export async function measureRate(cycle: Cycle, atOnce: number, ms: number): Promise<Rate> {
  const times: number[] = [];
  const start = performance.now();
  await Promise.all(
    Array.from({ length: atOnce }, async (_, worker) => {
      while (performance.now() - start < ms) {
        const from = performance.now();
        await cycle(worker);
        times.push(performance.now() - from);
      }
    }),
  );
  const seconds = (performance.now() - start) / 1_000;
  times.sort((a, b) => a - b);
  return { perSecond: times.length / seconds, medianMs: times[times.length >> 1] ?? 0 };
}

/** Acquires and releases a lock through the public API. Each worker has its own lock. */
export function lockCycle(client: LockClient): Cycle {
  return async (worker) => {
    const grant = await client.acquire(`bench/${worker}`);
    await grant.release();
  };
}

/**
 * Sends the two etcd transactions behind a lock cycle: one creates a leased key, and one deletes
 * it.
 */
export async function transactionCycle(kv: Kv): Promise<Cycle> {
  const { id } = await kv.grantLease({ ttlMs: 3_600_000 });
  return async (worker) => {
    const key = utf8(`bare/${worker}`);
    await kv.txn({
      compare: [{ key, target: 'create', result: '=', value: 0 }],
      success: [{ type: 'put', key, lease: id }],
    });
    await kv.txn({ success: [{ type: 'delete', key }] });
  };
}
