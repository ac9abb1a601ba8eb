/** The parts of the library in which faults are planted, and the tests that may notice them. Both are patterns for git. */

export interface Area {
  /** Its share of the planted faults. */
  readonly share: number;
  readonly sources: readonly string[];
  readonly tests: readonly string[];
}

const SOURCES = 'packages/holdfast/src';
const TESTS = 'packages/holdfast/test';

export const AREAS: Readonly<Record<string, Area>> = {
  client: {
    share: 0.6,
    sources: [`${SOURCES}/client/**`],
    tests: [
      `${SOURCES}/client/**`,
      `${SOURCES}/integrations/*`,
      `${SOURCES}/integrations/web-locks/*`,
      `${SOURCES}/database/adapter/guard.test.ts`,
      `${SOURCES}/guard/grants/*`,
      `${SOURCES}/witness/group.slow.test.ts`,
      `${TESTS}/*`,
      'test/suites/simulation/*',
      'test/integration/observability.test.ts',
      'test/integration/http-locks/handler.slow.test.ts',
    ],
  },
  rules: {
    share: 0.15,
    sources: [`${SOURCES}/engine/local/*`],
    tests: [
      `${SOURCES}/engine/*`,
      `${SOURCES}/engine/local/*`,
      `${SOURCES}/engine/directory/engine.test.ts`,
      `${SOURCES}/engine/directory/store.test.ts`,
      `${SOURCES}/client/recipes/full-store.test.ts`,
      `${TESTS}/recipes.test.ts`,
      'test/suites/conformance/memory.test.ts',
    ],
  },
  guards: {
    share: 0.25,
    sources: ['guard', 'guard/grants', 'guard/marks', 'database', 'database/adapter'].map(
      (folder) => `${SOURCES}/${folder}/*`,
    ),
    tests: [
      `${SOURCES}/guard/attempts.test.ts`,
      `${SOURCES}/guard/fence.test.ts`,
      ...['grants', 'marks', 'resource', 'gate', 'file', 'seals'].map(
        (folder) => `${SOURCES}/guard/${folder}/*`,
      ),
      `${SOURCES}/database/**`,
      `${SOURCES}/test-authority.test.ts`,
      `${TESTS}/guard-*`,
    ],
  },
};
