/** `holdfast/testing`: an engine in memory, faults to inject into it, and clocks that a test controls. See docs/guides/testing.md. */

export { type Clock, ManualClock } from '../base/clock.ts';
export { type Random, seededRandom } from '../base/random.ts';
export type { MemoryOptions } from '../engine/memory.ts';
export { openTestEngine as openMemoryEngine } from '../engine/memory.ts';
export type { EngineFixture, OpenEngineFixture } from './engine/fixture.ts';
export { type EngineSubject, engineSuite } from './engine/suite.ts';
export type { EngineMethod, Message, Requests } from './engine-wrapper.ts';
export { type FaultyEngine, faultyEngine } from './faults.ts';
export type {
  GuardFeature,
  GuardFixture,
  GuardSubject,
  GuardSuiteOptions,
  GuardUnderTest,
} from './guard/subject.ts';
export { guardSuite } from './guard/suite.ts';
export type { FaultOptions, InstalledFault, PartitionOptions } from './injector.ts';
export { PausableClock, type PausableClockOptions } from './pausable-clock.ts';
export type { SuiteCase } from './suite-case.ts';
export type { CallNumbers } from './verdicts.ts';
export {
  arriveLate,
  type Call,
  delay,
  delayAnswer,
  dropAnswer,
  dropRequest,
  duplicate,
  failWith,
  onCall,
  onMethod,
  pass,
  type Rule,
  repeatLate,
  sometimes,
  type Verdict,
} from './verdicts.ts';
