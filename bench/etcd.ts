/**
 * Compares lock cycles (acquire and release) in Holdfast and the `etcd3` package. They take turns
 * on the same etcd server, and each worker has its own lock.
 *
 * Both clients are used as documented. `etcd3` creates a lease for every lock and revokes it to
 * release. Holdfast keeps one lease and needs two transactions per cycle, which it batches across
 * locks. A third variant sends those two transactions directly, without batching.
 */

import { Etcd3 } from 'etcd3';
import { type Etcd, startEtcd } from '#support/servers/etcd.ts';
import { openKv } from '../packages/etcd/test/kv/helpers.ts';
import { connect } from '../packages/holdfast/src/client/client.ts';
import type { Context, Experiment } from '../scripts/experiment.ts';
import {
  type Cycle,
  lockCycle,
  measureRate,
  type Rate,
  transactionCycle,
} from './support/cycles.ts';
import { WAITERS } from './support/lock-clients.ts';
import { readVersion } from './support/versions.ts';

const AT_ONCE = [1, 64] as const;
/** The target for our throughput, relative to etcd3's. */
const RATIO_MIN = { 1: 1, 64: 8.8 };
const ROUNDS = 3;
const OURS = 'holdfast';
const THEIRS = 'etcd3';
const HANDOFFS = 200;

export const experiment: Experiment = {
  about: 'compares locks on a real etcd with the etcd3 package, 1 and 64 at a time',
  needs: { etcd: 'etcd-server' },
  async run(context) {
    const ms = context.options.quick ? 1_000 : 4_000;
    const server = await startEtcd();
    context.cleanup(() => server.stop());
    const url = `etcd://${new URL(server.url).host}`;
    const client = await connect(url, { ttl: 10_000 });
    context.cleanup(() => client.close());
    const unbatched = await openKv(url);
    context.cleanup(() => unbatched.close());
    const contenders: readonly (readonly [string, Cycle])[] = [
      [THEIRS, theirs(context, server)],
      [OURS, lockCycle(client)],
      ['two transactions', await transactionCycle(unbatched)],
    ];
    const results: Record<string, number> = {};
    for (const atOnce of AT_ONCE) {
      for (const [, cycle] of contenders) await measureRate(cycle, atOnce, ms / 4);
      const rates = new Map<string, Rate[]>();
      for (let round = 0; round < ROUNDS; round++) {
        for (const [name, cycle] of contenders) {
          const rate = await measureRate(cycle, atOnce, ms);
          rates.set(name, [...(rates.get(name) ?? []), rate]);
        }
      }
      for (const [name, all] of rates) {
        const middle = [...all].sort((a, b) => a.perSecond - b.perSecond)[ROUNDS >> 1]!;
        results[label(name, atOnce, 'cycles/s')] = Math.round(middle.perSecond);
        results[label(name, atOnce, 'median ms')] = Number(middle.medianMs.toFixed(2));
      }
      results[`${atOnce} at a time: holdfast ÷ etcd3`] = Number(
        (
          results[label(OURS, atOnce, 'cycles/s')]! / results[label(THEIRS, atOnce, 'cycles/s')]!
        ).toFixed(2),
      );
    }
    for (const length of WAITERS) {
      const ms = await measureHandoff(url, length);
      results[`handoff with ${length} waiters, median ms`] = Number(ms.toFixed(2));
    }
    const meetsTargets = AT_ONCE.every(
      (atOnce) => results[`${atOnce} at a time: holdfast ÷ etcd3`]! >= RATIO_MIN[atOnce],
    );
    return {
      ok: true,
      meetsTargets,
      results: { etcd3: readVersion('etcd3'), ...results },
      control: {},
    };
  },
};

function label(name: string, atOnce: number, unit: string): string {
  return `${name}, ${atOnce} at a time: ${unit}`;
}

function theirs(context: Context, server: Etcd): Cycle {
  const client = new Etcd3({ hosts: server.url });
  context.cleanup(() => client.close());
  return async (worker) => {
    const lock = client.lock(`theirs/${worker}`).ttl(10);
    await lock.acquire();
    await lock.release();
  };
}

/**
 * Returns the median time between a release and the next waiter getting the lock, with `length`
 * waiters in the queue.
 */
async function measureHandoff(url: string, length: number): Promise<number> {
  await using first = await connect(url);
  await using others = await connect(url);
  const name = `queue-${length}`;
  let grant = await first.acquire(name);
  const join = () => others.acquire(name).catch(() => undefined);
  const waiters = Array.from({ length }, join);
  const timesMs: number[] = [];
  while (timesMs.length < HANDOFFS) {
    // A client's operations run in order, so all waiters have joined by the time this write
    // completes.
    await others.counter(name).add(1);
    const fromMs = performance.now();
    void grant.release();
    grant = (await waiters.shift())!;
    timesMs.push(performance.now() - fromMs);
    waiters.push(join());
  }
  return timesMs.sort((a, b) => a - b)[HANDOFFS >> 1]!;
}
