/**
 * Compares lock cycles (acquire and release, one lock for each worker) of our client and of npm
 * `etcd3` on the same etcd, in alternating rounds.
 *
 * Both clients are used as documented. `etcd3` grants a lease for every lock and revokes it to
 * release. Our client keeps one lease and needs two transactions, which it batches with those of
 * other locks. The third contender sends two bare transactions without batching.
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
const RATIO_MIN = { 1: 1, 64: 10 };
const ROUNDS = 3;
const OURS = 'holdfast';
const THEIRS = 'etcd3';
const HAND_OVERS = 200;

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
      const ms = await measureHandOver(url, length);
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

/** The median time from a release until the next waiter has the lock, while `length` lock requests of another client wait. */
async function measureHandOver(url: string, length: number): Promise<number> {
  await using first = await connect(url);
  await using others = await connect(url);
  const name = `queue-${length}`;
  let grant = await first.acquire(name);
  const join = () => others.acquire(name).catch(() => undefined);
  const waiters = Array.from({ length }, join);
  const timesMs: number[] = [];
  while (timesMs.length < HAND_OVERS) {
    // Batches keep their order, so all waiters have joined when this write is answered.
    await others.counter(name).add(1);
    const fromMs = performance.now();
    void grant.release();
    grant = (await waiters.shift())!;
    timesMs.push(performance.now() - fromMs);
    waiters.push(join());
  }
  return timesMs.sort((a, b) => a - b)[HAND_OVERS >> 1]!;
}
