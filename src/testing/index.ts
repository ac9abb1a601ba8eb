/**
 * `holdfast/testing`: a conformance suite for engines, checkers for histories,
 * and an engine that injects faults into your own tests. See docs/testing.md.
 *
 * Random histories are in `holdfast/testing/histories`, because they need the optional peer
 * dependency fast-check.
 */
export { type Clock, ManualClock } from '../base/clock.ts';
export { type Random, seededRandom } from '../base/random.ts';
export {
  type ConformanceOptions,
  type Framework,
  runConformance,
} from './conformance/run.ts';
export type {
  ConformanceCase,
  EngineFeature,
  OpenEngineFixture,
  OpenOptions,
  Skip,
} from './conformance/suite.ts';
export type { Fixture } from './conformance/test-store.ts';
export {
  type FaultOptions,
  type FaultyEngine,
  faultyEngine,
  type InstalledFault,
  type PartitionOptions,
} from './faults.ts';
export {
  checkLinearizable,
  type Linearization,
  type Operation,
  type SequentialModel,
} from './linearizable.ts';
export { PausableClock, type PausableClockOptions } from './pausable-clock.ts';
export {
  type RegisterInput,
  type RegisterOutput,
  type RegisterState,
  registerModel,
} from './register-model.ts';
export {
  type Change,
  type Replay,
  replayOf,
  type Violation,
  validateWatch,
  type WatchRecord,
} from './validators.ts';
export {
  type Call,
  delay,
  delayAnswer,
  dropAnswer,
  dropRequest,
  duplicate,
  type EngineMethod,
  failWith,
  onCall,
  onMethod,
  pass,
  type Requests,
  type Rule,
  sometimes,
  type Verdict,
} from './verdicts.ts';
