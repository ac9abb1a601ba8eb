/** `holdfast/testing`: an engine in memory, faults to inject into it, and clocks that a test controls. See docs/guides/testing.md. */

export { ManualClock } from '../base/clock.ts';
export { openTestEngine as openMemoryEngine } from '../engine/memory.ts';
export { type FaultyEngine, faultyEngine } from './faults.ts';
export type { InstalledFault } from './injector.ts';
export { PausableClock } from './pausable-clock.ts';
export {
  delay,
  dropAnswer,
  dropRequest,
  failWith,
  onMethod,
  type Rule,
  type Verdict,
} from './verdicts.ts';
