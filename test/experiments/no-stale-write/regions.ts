/**
 * Tests a CDN with three regions. Each region has two caches (nginx and Varnish) and a local
 * backend that elects its purge leader. A global etcd cluster assigns a version number to each page
 * change.
 *
 * In each round, two regions change a page concurrently while the third is cut off. When the third
 * reconnects, it receives their purges out of order. Next, the etcd leader and a purge leader are
 * killed. Finally, a purge leader is killed while sending a purge.
 *
 * A cache must never revert to older content, each purge must report the caches that didn't confirm
 * it, and a new leader must retry its predecessor's interrupted purge.
 *
 * The control is a copy of the page in the same caches, with no version checks on its purges or
 * content.
 */
import type { Context, Experiment, Report, Results } from '../../../scripts/experiment.ts';
import { quantile } from '../support/child.ts';
import { CACHE_NEEDS, ContentNetwork } from './regions/content-network.ts';

const LONG_ROUNDS = 30;
const MANY_CACHES = 10_000;
/**
 * The assumed round-trip time between distant regions. A change takes five round trips: to get its
 * version number, write, release the lock, purge, and fetch the new content.
 */
const DISTANCE_MS = 150;
const ROUND_TRIPS = 5;

export const experiment: Experiment = {
  about:
    'caches in three regions never revert to older content, and purges report unresponsive caches',
  needs: CACHE_NEEDS,
  run: (context) =>
    purge(context, Number(context.options.rounds ?? (context.long ? LONG_ROUNDS : 1))),
};

async function purge(context: Context, rounds: number): Promise<Report> {
  const network = await ContentNetwork.start(context);
  const costs = await measure(network, context.long ? 100 : 5);
  network.read();
  for (let i = 0; i < rounds; i++) {
    context.log(`round ${i + 1}:`);
    await network.round(i);
  }
  const { returns, falseConfirmations, wrongNames, lostPurges } = network;
  const { numberingMs, takeoversMs } = network;
  return {
    ok:
      returns.checked + falseConfirmations + wrongNames + lostPurges === 0 && returns.unchecked > 0,
    results: {
      rounds,
      'times that a cache went back to older content': returns.checked,
      'caches that confirmed a purge and had older content': falseConfirmations,
      'purges that named the wrong caches': wrongNames,
      'purges that nobody repeated after their sender was killed': lostPurges,
      ...costs,
      'ms to a number after the global leader failed, median': quantile(numberingMs, 0.5),
      'ms to a number after the global leader failed, at most': Math.max(...numberingMs),
      'ms to the next purge leader, median': quantile(takeoversMs, 0.5),
      'ms to the next purge leader, at most': Math.max(...takeoversMs),
    },
    control: {
      broke: returns.unchecked > 0,
      'times that a cache went back to older content': returns.unchecked,
    },
  };
}

/**
 * Measures the cost of changing and purging a page without faults, and extrapolates it to many
 * caches in distant regions.
 */
async function measure(network: ContentNetwork, changes: number): Promise<Results> {
  // Warm up, because the first changes are slower.
  for (let i = 0; i < changes; i++) await network.publish();
  const before = await network.usage();
  const durationsMs: number[] = [];
  for (let i = 0; i < changes; i++) {
    const startMs = performance.now();
    await network.publish();
    durationsMs.push(performance.now() - startMs);
  }
  const after = await network.usage();
  const perChange = (of: keyof typeof after): number => (after[of] - before[of]) / changes;
  const { regions, caches } = network;
  // The sending leader makes one request to the origin and one to each region's agent. All of the
  // leaders' other messages go to or come from caches.
  const own = 2 * (1 + regions.length);
  const perCache = (perChange('messages') - own) / caches.length;
  const fixed = perChange('backendMessages') + own;
  const delayMs = quantile(durationsMs, 0.5);
  const receivers = regions.slice(1).flatMap(({ address }) => address.caches);
  const processorMs = perChange('processorMs') / receivers.length;
  const manyMs = delayMs + ROUND_TRIPS * DISTANCE_MS + (processorMs * MANY_CACHES) / regions.length;
  return {
    [`messages of a change, ${caches.length} caches`]: Math.round(fixed + perCache * caches.length),
    [`messages of a change, ${MANY_CACHES} caches, calculated`]: Math.round(
      fixed + perCache * MANY_CACHES,
    ),
    [`ms of a change, ${caches.length} caches, median`]: Math.round(delayMs),
    [`ms of a change, ${MANY_CACHES} caches, calculated`]: Math.round(manyMs),
  };
}
