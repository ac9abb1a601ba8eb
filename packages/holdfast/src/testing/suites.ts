/** `holdfast/testing/suites`: tests for an engine or a guard of your own. See docs/guides/write-your-own.md. */

export type { EngineFixture } from './engine/fixture.ts';
export { type EngineSubject, engineSuite } from './engine/suite.ts';
export type {
  GuardFeature,
  GuardFixture,
  GuardSubject,
  GuardSuiteOptions,
} from './guard/subject.ts';
export { guardSuite } from './guard/suite.ts';
export type { SuiteCase } from './suite-case.ts';
