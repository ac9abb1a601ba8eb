/** Everything that operators can do with the jobs, effects, and schedules in a database. */
import type { JobBrowser } from './job-browser.ts';
import type { DatabaseSchedules, Effects, Jobs } from './jobs.ts';

/** The part of a database guard that the console, the CLI, and the metrics use. */
export interface JobOperations {
  readonly jobs: Jobs;
  readonly effects: Effects;
  readonly schedules: DatabaseSchedules;
  /** The reads behind the console's job pages. @internal */
  readonly jobBrowser: JobBrowser;
}
