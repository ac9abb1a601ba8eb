import type { ViteUserConfig } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';
import { SOURCE_FLAGS } from './scripts/source.mjs';

/** These take longest, mostly because they wait. A new clone would start some of them last, alone. */
const FIRST = [
  /(console|locks.run)\.slow\.test\.ts$/,
  /(primitives|conformance|conformance-file|postgres.backend|examples|fuzz)(\.slow)?\.test\.ts$/,
  /etcd.channel\.slow\.test\.ts$/,
  /(postgres|postgres.(transaction|with-lock))\.test\.ts$/,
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

/** These tests replace modules or timers, or measure their process, so each needs one of its own. */
const ALONE = [
  'packages/etcd/test/grpc/garbage.slow.test.ts',
  'packages/etcd/src/kv/mvcc/pauses.slow.test.ts',
  'packages/etcd/src/kv/mvcc/write/committer.test.ts',
  // Fake timers and a mocked clock would also drive the timers that earlier files have left behind.
  'test/suites/schedules/{postgres,*.slow}.test.ts',
  'packages/holdfast/src/database/sqlite/pace.test.ts',
  // A process warns only of its first long wait.
  'packages/holdfast/src/client/log.test.ts',
  'test/integration/production.slow.test.ts',
  'test/integration/round-trips.test.ts',
  'test/suites/jobs/postgres-generic.slow.test.ts',
  // typeorm-transactional patches TypeORM for good.
  'test/integration/implicit-transactions.slow.test.ts',
  'test/suites/database/implicit.slow.test.ts',
  // The option `follow` patches `pg` for good.
  'test/integration/follow/*.test.ts',
  'test/integration/planted-functions.slow.test.ts',
  'packages/holdfast/src/storage/file/progress-file.test.ts',
  'packages/etcd/test/storage/{handover,living-former-owner}.test.ts',
  'packages/holdfast/src/guard/file/permissions.test.ts',
  'packages/holdfast/src/guard/marks/{shared-file-system,unsynced}.test.ts',
];

/** `npm test` leaves out the slow files, and `-w` the other packages. The option `--exclude` does not reach projects. */
const LEFT_OUT = process.env.HOLDFAST_TEST_EXCLUDE?.split(',').filter(Boolean) ?? [];

const config: ViteUserConfig = {
  resolve: { conditions: ['holdfast/source'] },
  ssr: { resolve: { conditions: ['holdfast/source'] } },
  test: {
    pool: 'forks',
    // Many tests wait for real servers, so two cores can run more than two.
    maxWorkers: 4,
    // Concurrent tests hold leases in real time, and with more of them a busy machine renews too late.
    // A file cannot change this for its worker.
    maxConcurrency: 5,
    sequence: { sequencer: LongFirst },
    setupFiles: ORDER ? ['test/experiments/as-documented/mutants/setup.ts'] : [],
    env: {
      // Tests kill servers, but cut no power, so etcd need not wait for the disk. This halves its processor time.
      ETCD_UNSAFE_NO_FSYNC: 'true',
      // Tests use only their own certificates. Node.js would read these at each of a thousand starts, for 70 ms each.
      NODE_EXTRA_CA_CERTS: '',
      HOLDFAST_TESTS_BEGAN_MS: String(Date.now()),
    },
    // A busy machine misses the default of a second. This limit still ends before a lease with the default TTL can expire.
    expect: { poll: { timeout: 8_000 } },
    testTimeout: 60_000,
    hookTimeout: 120_000,
    // Bundles of examples are plain JavaScript already.
    server: { deps: { external: [/\/\.cache\/bundled\//] } },
    projects: [
      {
        extends: true,
        // Loading the modules again for each file would take a quarter of the processor time.
        test: {
          include: ['packages/*/{src,test}/**/*.test.ts', 'test/**/*.test.ts'],
          exclude: [...ALONE, ...LEFT_OUT],
          isolate: false,
          // Node.js loads the modules itself. With Vite's module runner, each use of an import is the call of a getter.
          experimental: { viteModuleRunner: false, nodeLoader: false },
          // The cores are busy already, so threads that help the garbage collector would only wait for each other.
          execArgv: [...SOURCE_FLAGS, '--single-threaded-gc'],
        },
      },
      { extends: true, test: { include: ALONE, exclude: LEFT_OUT } },
    ],
  },
};

export default config;
