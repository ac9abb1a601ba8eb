/** The parts of the library in which mutations are planted, and the tests that may notice them. */
import { isTest, readTree, resolveFrom } from '#support/source-tree.ts';

/** A part of the library and its tests. Both lists contain Git glob patterns. */
export interface Area {
  readonly sources: readonly string[];
  /**
   * The tests that are most likely to notice a mutation. In a long run, this list only affects the
   * speed, because the survivors go on to face the rest of the suite.
   */
  readonly tests: readonly string[];
}

const SOURCES = 'packages/holdfast/src';
const TESTS = 'packages/holdfast/test';
const CORE = ['client', 'database', 'jobs'].map((folder) => `${SOURCES}/${folder}/**`);
const JOB_SUITES = ['test/suites/jobs/**', 'test/suites/schedules/**'];

export const AREAS: Readonly<Record<string, Area>> = {
  core: {
    sources: CORE,
    tests: [...CORE, ...JOB_SUITES, `${TESTS}/*`, 'test/suites/database/**'],
  },
  jobs: {
    sources: [`${SOURCES}/jobs/**`],
    tests: [`${SOURCES}/**/jobs/**`, `${SOURCES}/**/job*`, ...JOB_SUITES, 'test/**/*job*'],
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

/** These scripts build the library, generate its files, or load examples that need a build. */
const BUILD_SCRIPTS = ['scripts/packed.mjs', 'scripts/embed.mjs', 'scripts/catalog.ts'];

/**
 * Lists every test file that doesn't depend on a build script or run the compiler. A mutation can
 * break those with a mere type error, and counting that would flatter the score.
 */
export function listTests(): string[] {
  const tree = readTree();
  const needsBuild = (test: string) => {
    const loaded = new Set([test]);
    for (const path of loaded)
      for (const name of tree.get(path)?.imports ?? [])
        loaded.add(name.startsWith('.') ? resolveFrom(path, name) : name.replace('#', 'test/'));
    return [...loaded].some(
      (path) => BUILD_SCRIPTS.includes(path) || /\btsc\b/.test(tree.get(path)?.code ?? ''),
    );
  };
  return [...tree.keys()].filter((path) => isTest(path) && !needsBuild(path)).sort();
}
