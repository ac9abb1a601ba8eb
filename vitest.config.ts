import { fileURLToPath } from 'node:url';
import type { ViteUserConfig } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';
import { SOURCE_FLAGS } from './scripts/source.mjs';

/**
 * The slowest files, which mostly wait. Without cached timings, Vitest would start some of them
 * last and leave the other workers idle.
 */
const FIRST = [
  /(blocked-event-loop|busy-pool|pool-rules|guard.suite|implicit(-transactions)?)\.slow\.test\.ts$/,
  /suites.(database|jobs).|postgres.(transaction|with-lock)\.test\.ts$/,
  /(console|locks.run|follow.calls|ordering-guide|silent-connections|jobs)\.slow\.test\.ts$/,
  /(primitives|conformance|postgres.backend|examples|holdfast)(\.slow)?\.test\.ts$/,
  /./,
];

/** `prove mutants` lists its test files in this variable, in the order in which they should run. */
const ORDER = process.env.HOLDFAST_TEST_ORDER?.split(',');

class LongFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const rank = ({ moduleId }: TestSpecification): number =>
      ORDER?.findIndex((file) => moduleId.endsWith(file)) ??
      FIRST.findIndex((pattern) => pattern.test(moduleId));
    return (await super.sort(files)).sort((a, b) => rank(a) - rank(b));
  }
}

/**
 * These tests mock modules or timers, or measure their own process, so each needs a separate
 * process.
 */
const ALONE = [
  'test/integration/round-trips.test.ts',
  'test/integration/ordinary-code/burst-cost.slow.test.ts',
  'test/suites/jobs/postgres-generic.slow.test.ts',
  // Fake timers and a mocked clock would also drive the timers that earlier files have left behind.
  'test/suites/schedules/{postgres,*.slow}.test.ts',
  'packages/holdfast/src/database/sqlite/pace.test.ts',
  // These expect a warning that's only emitted once per process.
  'packages/holdfast/src/client/log.test.ts',
  'packages/holdfast/src/guard/redis/shared-loss.test.ts',
  // typeorm-transactional patches TypeORM permanently.
  'test/integration/implicit-transactions.slow.test.ts',
  'test/suites/database/implicit.slow.test.ts',
  // The `follow` option patches `pg` permanently.
  'test/integration/follow/*.test.ts',
  'test/integration/planted-functions.slow.test.ts',
  'packages/holdfast/src/storage/file/progress-file.test.ts',
  'packages/holdfast/test/storage/{takeover,sync-failure}.test.ts',
  'packages/holdfast/src/guard/file/permissions.test.ts',
  'packages/holdfast/src/guard/marks/{shared-file-system,unsynced}.test.ts',
];

/**
 * These tests need something to happen within a short span of real time, so they could fail on a
 * busy machine. They run one file at a time, after all the others.
 */
const REAL_TIME = [
  'packages/etcd/src/backend/{conformance,primitives}.slow.test.ts',
  'packages/etcd/src/client/channel.slow.test.ts',
  'packages/holdfast/src/backend/database/notifications.test.ts',
  'packages/holdfast/src/backend/directory/{conformance,unresponsive-owner}.slow.test.ts',
  'packages/holdfast/src/backend/postgres/conformance.test.ts',
  'packages/holdfast/src/backend/redis/{backend,conformance,data-loss}.test.ts',
  'packages/holdfast/src/backend/rows/primitives.slow.test.ts',
  'packages/holdfast/src/base/node/process-lock.slow.test.ts',
  'packages/holdfast/src/database/mongodb/holdfast.slow.test.ts',
  'packages/holdfast/src/database/postgres/job-speed.test.ts',
  'packages/holdfast/src/database/sqlite/processes.slow.test.ts',
  'packages/holdfast/src/guard/cache/cache.slow.test.ts',
  'packages/holdfast/src/guard/http/{guard,pipelining,proxy.slow,upstream}.test.ts',
  'packages/holdfast/src/guard/redis/guard.test.ts',
  'packages/holdfast/src/guard/stream/guard.slow.test.ts',
  'packages/holdfast/src/integrations/redlock/redlock.slow.test.ts',
  'packages/holdfast/test/{schedules.slow,slow-and-nested-callbacks,watchdog.slow}.test.ts',
  'test/integration/cli/etcd.slow.test.ts',
  'test/integration/demo.slow.test.ts',
  'test/integration/http-locks/handler.slow.test.ts',
  'test/integration/one-database.slow.test.ts',
  'test/integration/ordinary-code/bursts.slow.test.ts',
  'test/integration/platforms/serverless.slow.test.ts',
  'test/suites/database/{exhausted-pool,frozen-holder}.slow.test.ts',
  'test/suites/database/real-time.test.ts',
  // When MongoDB has to compete for the CPU, writing 1,000 documents can take longer than a lease.
  'test/suites/{database,jobs}/mongodb.slow.test.ts',
  'test/suites/jobs/bursts.slow.test.ts',
  // These send thousands of requests to a server, one after another. Each request waits for the
  // CPU, so next to other files, a ten-second test can take over two minutes.
  'packages/etcd/test/kv/fake-kv.slow.test.ts',
  'packages/holdfast/src/backend/rows/conformance.slow.test.ts',
];

/**
 * `npm test` excludes slow files, and `-w` excludes other packages. It's done here because
 * `--exclude` doesn't apply to Vitest projects.
 */
const LEFT_OUT = process.env.HOLDFAST_TEST_EXCLUDE?.split(',').filter(Boolean) ?? [];

/** Settings for files that share a process. */
const SHARED_PROCESS = {
  // Reloading modules for every file would use a quarter of the CPU time.
  isolate: false,
  // Let Node.js load modules natively. Vite's module runner turns every use of an import into a
  // getter call.
  experimental: { viteModuleRunner: false, nodeLoader: false },
  // The cores are already busy, so parallel garbage collection threads would only wait for each
  // other.
  execArgv: [...SOURCE_FLAGS, '--single-threaded-gc'],
};

const config: ViteUserConfig = {
  resolve: {
    conditions: ['holdfast/source'],
    alias: { '#support': fileURLToPath(new URL('test/support', import.meta.url)) },
  },
  ssr: { resolve: { conditions: ['holdfast/source'] } },
  test: {
    pool: 'forks',
    // Many tests wait on real servers, so two cores can handle more than two workers. With six, a
    // slow machine is so busy that healthy processes miss their deadlines.
    maxWorkers: 4,
    // Concurrent tests hold leases in real time, and a busy machine would miss renewals with a
    // higher limit. Test files can't override this setting.
    maxConcurrency: 5,
    sequence: { sequencer: LongFirst },
    setupFiles: ORDER ? ['test/experiments/as-documented/mutants/setup.ts'] : [],
    env: {
      // Tests kill servers but never cut the power, so etcd can skip fsync. That halves its CPU
      // time.
      ETCD_UNSAFE_NO_FSYNC: 'true',
      // Tests only use their own certificates. Loading extra ones would add 70 ms to each of about
      // a thousand process starts.
      NODE_EXTRA_CA_CERTS: '',
      HOLDFAST_TESTS_BEGAN_MS: String(Date.now()),
    },
    // The one-second default is too short on a busy machine. This timeout still fires before a
    // lease with the default TTL can expire.
    expect: { poll: { timeout: 8_000 } },
    testTimeout: 60_000,
    hookTimeout: 120_000,
    // Bundled examples are already plain JavaScript.
    server: { deps: { external: [/\/\.cache\/bundled\//] } },
    projects: [
      {
        extends: true,
        test: {
          ...SHARED_PROCESS,
          name: 'parallel',
          include: ['packages/*/{src,test}/**/*.test.ts', 'test/**/*.test.ts'],
          exclude: [...ALONE, ...REAL_TIME, ...LEFT_OUT],
        },
      },
      { extends: true, test: { name: 'alone', include: ALONE, exclude: LEFT_OUT } },
      {
        extends: true,
        test: {
          ...SHARED_PROCESS,
          name: 'real time',
          include: REAL_TIME,
          exclude: LEFT_OUT,
          maxWorkers: 1,
          sequence: { groupOrder: 1 },
        },
      },
    ],
  },
};

export default config;
