/**
 * `holdfast/testing/suites` provides conformance tests for custom backends and guards. See
 * docs/guides/write-your-own.md.
 */

export type { BackendFixture } from './backend/fixture.ts';
export { type BackendSubject, backendSuite } from './backend/suite.ts';
export type {
  GuardFeature,
  GuardFixture,
  GuardSubject,
  GuardSuiteOptions,
} from './guard/subject.ts';
export { guardSuite } from './guard/suite.ts';
export type { SuiteCase } from './suite-case.ts';
