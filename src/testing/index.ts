/**
 * `holdfast/testing`: a conformance suite for engines, checkers for histories,
 * and an engine that injects faults into your own tests. See docs/testing.md.
 *
 * Random histories are in `holdfast/testing/histories`, because they need the optional peer
 * dependency fast-check.
 */

export {
  type ConformanceOptions,
  type Framework,
  runConformance,
} from '../../test/suites/kv/conformance/run.ts';
export type {
  ConformanceCase,
  KvFeature,
  OpenKvFixture,
  OpenOptions,
  Skip,
} from '../../test/suites/kv/conformance/suite.ts';
export type { Fixture } from '../../test/suites/kv/conformance/test-store.ts';
export {
  type FaultOptions,
  type FaultyKv,
  faultyKv,
  type InstalledFault,
  type PartitionOptions,
} from '../../test/suites/kv/faults.ts';
export {
  type RegisterInput,
  type RegisterOutput,
  type RegisterState,
  registerModel,
} from '../../test/suites/kv/register-model.ts';
export {
  type Change,
  type Replay,
  replayOf,
  type Violation,
  validateWatch,
  type WatchRecord,
} from '../../test/suites/kv/validators.ts';
export {
  type Call,
  delay,
  delayAnswer,
  dropAnswer,
  dropRequest,
  duplicate,
  failWith,
  type KvMethod,
  onCall,
  onMethod,
  pass,
  type Requests,
  type Rule,
  sometimes,
  type Verdict,
} from '../../test/suites/kv/verdicts.ts';
export {
  checkLinearizable,
  type Linearization,
  type Operation,
  type SequentialModel,
} from '../../test/suites/linearizable.ts';
export { type Clock, ManualClock } from '../base/clock.ts';
export { type Random, seededRandom } from '../base/random.ts';
export { PausableClock, type PausableClockOptions } from './pausable-clock.ts';
