/** The parts of the library in which faults are planted, and the tests that may notice them. Both are patterns for git. */

export interface Area {
  readonly sources: readonly string[];
  readonly tests: readonly string[];
}

const SOURCES = 'packages/holdfast/src';
const TESTS = 'packages/holdfast/test';
const CORE = ['client', 'database', 'jobs'].map((folder) => `${SOURCES}/${folder}/**`);

export const AREAS: Readonly<Record<string, Area>> = {
  core: {
    sources: CORE,
    tests: [
      ...CORE,
      ...['follow', 'operator', 'integrations', 'guard/grants', 'cli/doctor', 'cli/jobs'].map(
        (folder) => `${SOURCES}/${folder}/**`,
      ),
      `${SOURCES}/cli/locks/by-hand.test.ts`,
      `${SOURCES}/backend/postgres/transaction-locks.test.ts`,
      `${SOURCES}/guard/suite.slow.test.ts`,
      `${SOURCES}/test-backend-id.test.ts`,
      'packages/byzantine/src/group.slow.test.ts',
      ...['guard-', 'nested-', 'primitives', 'schedule', 'slow-', 'user-', 'watchdog'].map(
        (start) => `${TESTS}/${start}*`,
      ),
      ...['database', 'jobs', 'schedules', 'simulation'].map((suite) => `test/suites/${suite}/*`),
      ...[
        'backend-id',
        'background-releases',
        'cli/commands',
        'cli/jobs',
        'ending',
        'follow/',
        'http-locks/handler',
        'implicit-transactions',
        'moving-locks',
        'nestjs-jobs',
        'observability',
        'ordinary-code/',
        'platforms/',
        'round-trips',
        'silent-connections',
        'thrown-values',
      ].map((start) => `test/integration/${start}*`),
    ],
  },
  rules: {
    sources: [`${SOURCES}/backend/local/*`],
    tests: [
      `${SOURCES}/backend/*`,
      `${SOURCES}/backend/local/*`,
      `${SOURCES}/backend/directory/backend.test.ts`,
      `${SOURCES}/backend/directory/store.test.ts`,
      `${SOURCES}/client/primitives/full-store.test.ts`,
      `${TESTS}/primitives.test.ts`,
      'test/suites/conformance/memory.test.ts',
    ],
  },
  guards: {
    sources: ['guard', 'guard/grants', 'guard/marks'].map((folder) => `${SOURCES}/${folder}/*`),
    tests: [
      `${SOURCES}/guard/attempts.test.ts`,
      `${SOURCES}/guard/fence.test.ts`,
      ...['grants', 'marks', 'resource', 'gate', 'file'].map(
        (folder) => `${SOURCES}/guard/${folder}/*`,
      ),
      `${SOURCES}/database/**`,
      `${SOURCES}/test-backend-id.test.ts`,
      `${TESTS}/guard-*`,
    ],
  },
};
