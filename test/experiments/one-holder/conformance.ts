/**
 * Compares each backend with the reference state machine. It uses random histories with lost,
 * duplicated, and delayed messages, as well as concurrent histories. `--backend` takes a name or a
 * URL, and `--histories` sets how many to run. The named conformance cases run in each backend's
 * own tests.
 *
 * The controls are backends with one known bug each, and the suite must catch them all.
 */
import { randomUUID } from 'node:crypto';
import { createClient } from 'redis';
import { etcdBackend } from '../../../packages/etcd/src/backend/backend.ts';
import { createFakeKv } from '../../../packages/etcd/test/kv/fake-kv.ts';
import { faultyKv, type KvRule } from '../../../packages/etcd/test/kv/faults.ts';
import { type BackendTarget, openBackend } from '../../../packages/holdfast/src/backend/open.ts';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import { withoutCredentials } from '../../../packages/holdfast/src/base/url.ts';
import { checkConcurrentHistories } from '../../../packages/holdfast/src/testing/backend/concurrent.ts';
import type { OpenBackendFixture } from '../../../packages/holdfast/src/testing/backend/fixture.ts';
import {
  compareWithMachine,
  FAULTS,
} from '../../../packages/holdfast/src/testing/backend/histories.ts';
import {
  arriveLate,
  dropRequest,
  dropResponse,
  duplicate,
  repeatLate,
} from '../../../packages/holdfast/src/testing/verdicts.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { BROKEN_BACKENDS, findBlindParts } from '../../suites/conformance/broken-backends.ts';
import { openMemory } from '../../suites/conformance/memory.ts';
import {
  BACKEND_PACKAGES,
  chooseBackends,
  REDIS_PACKAGES,
  withBackend,
} from '../support/backends.ts';

export const experiment: Experiment = {
  about: 'every backend matches the reference state machine under faults and concurrency',
  needs: { ...BACKEND_PACKAGES, ...REDIS_PACKAGES },
  async run(context) {
    const { options, long, seed, log } = context;
    const histories = Number(options.histories ?? (long ? 2_000 : 100));
    const results: Record<string, number> = {};
    let failures = 0;
    const check = async (name: string, open: OpenBackendFixture): Promise<void> => {
      try {
        const counts = await compareWithMachine({ open, histories, seed, parallel: 8 });
        log(`${name}: ${JSON.stringify(counts)}`);
        results[`${name}: histories that agree`] = histories;
        results[`${name}: times of the rarest fault`] = Math.min(
          ...FAULTS.map((fault) => counts[fault] ?? 0),
        );
        const concurrent = Math.ceil(histories / 4);
        results[`${name}: overlapping calls`] = await checkConcurrentHistories({
          open,
          histories: concurrent,
          seed,
        });
        results[`${name}: linearizable histories`] = concurrent;
      } catch (error) {
        failures++;
        log(`FAILED on ${name}: ${error}`);
      }
    };
    if (!options.backend) {
      await check('memory', openMemory);
      const faults = { count: 0 };
      await check('etcd adapter', openOverFaultyKv(seed, faults));
      results['etcd adapter: faults beneath it'] = faults.count;
    }
    for (const target of chooseBackends(context, ['redis', 'valkey', 'redis-cluster'])) {
      await withBackend(context, target, async ({ url }, own) => {
        const name = withoutCredentials(target);
        await check(name, await openShared(own, url));
        // The URL above used ioredis, so test node-redis too. Skip URLs with a query string,
        // because a client object can't carry those options.
        if (/^rediss?:[^?]*$/.test(url))
          await check(`${name}, node-redis`, await openShared(own, createClient({ url })));
      });
    }
    const found = await countFoundBugs(context);
    const broke = found === BROKEN_BACKENDS.length;
    return {
      ok: failures === 0 && Object.values(results).every((count) => count > 0) && broke,
      results: { ...results, 'backends that differ': failures },
      control: { broke, 'known bugs': BROKEN_BACKENDS.length, found },
    };
  },
};

async function openShared(
  { cleanup }: Context,
  target: BackendTarget,
): Promise<OpenBackendFixture> {
  const [backend, other] = [await openBackend(target), await openBackend(target)];
  // Keep the process alive, because an open backend doesn't.
  const timer = setInterval(() => {}, 1_000);
  cleanup(() =>
    other
      .close()
      .then(() => backend.close())
      .finally(() => clearInterval(timer)),
  );
  return async () => ({
    backend,
    other,
    namespace: `conformance-${randomUUID()}/`,
    ttlMs: 2_000,
    dispose: async () => {},
  });
}

/**
 * Opens the etcd adapter on a fake etcd. The adapter runs in the client, so we inject the faults
 * between it and etcd.
 */
function openOverFaultyKv(seed: number, faults: { count: number }): OpenBackendFixture {
  const random = seededRandom(seed);
  const rule: KvRule = () => {
    if (!random.chance(0.05)) return undefined;
    faults.count++;
    return random.pick([
      dropRequest(),
      dropResponse(),
      duplicate(),
      arriveLate(random.integer(0, 20)),
      repeatLate(random.integer(0, 20)),
    ]);
  };
  return async () => {
    const kv = faultyKv(createFakeKv(), { rules: [rule] });
    const [backend, other] = [etcdBackend(kv), etcdBackend(kv)];
    const dispose = async (): Promise<void> =>
      void (await Promise.all([backend.close(), other.close()]));
    return { backend, other, namespace: 'suite/', ttlMs: 2_000, dispose };
  };
}

async function countFoundBugs({ log }: Context): Promise<number> {
  let found = 0;
  for (const broken of BROKEN_BACKENDS) {
    const blind = await findBlindParts(broken);
    if (blind.length === 0) found++;
    else log(`MISSED by ${blind.join(' and ')}: ${broken.bug}`);
  }
  return found;
}
