/**
 * `holdfast/testing` provides an in-memory backend, helpers that run jobs, fault injection, and controllable clocks. See
 * docs/guides/testing.md.
 */

export { openTestBackend as openMemoryBackend } from '../backend/memory.ts';
export { ManualClock } from '../base/clock.ts';
export { type FaultyBackend, faultyBackend } from './faults.ts';
export type { InstalledFault } from './injector.ts';
export { type RunAttemptOptions, type RunJobsOptions, runAttempt, runJobs } from './jobs.ts';
export { PausableClock } from './pausable-clock.ts';
export {
  delay,
  dropRequest,
  dropResponse,
  failWith,
  onMethod,
  type Rule,
  type Verdict,
} from './verdicts.ts';
