/**
 * Finds problems across all stores. The console, the CLI, and the metrics all get their findings
 * from here.
 */
import { errorMessage } from '../../model/errors.ts';
import { readWithin, type Stores } from '../stores.ts';
import type { Finding } from './findings.ts';
import { type JobsDiagnosis, listJobFindings } from './job-findings.ts';
import { diagnoseJobs, EFFECTS_MAX } from './jobs.ts';
import { type Survey, survey } from './locks.ts';

/**
 * Something that couldn't be checked. If there are gaps, an empty list of findings doesn't mean
 * that everything is healthy.
 */
export interface Gap {
  readonly store: 'backend' | 'database';
  readonly text: string;
  /** Set if the store couldn't be read at all. */
  readonly error?: unknown;
}

export interface Diagnosis {
  readonly atMs: number;
  /** `locks` and `jobs` are undefined if their store doesn't exist or can't be read. */
  readonly locks: Survey | undefined;
  readonly jobs: JobsDiagnosis | undefined;
  readonly findings: readonly Finding[];
  readonly gaps: readonly Gap[];
}

/** Never rejects. A store that fails or doesn't respond within `waitMs` is reported as a gap. */
export async function diagnose(stores: Stores, waitMs = 10_000): Promise<Diagnosis> {
  const atMs = stores.clock.wall();
  const gaps: Gap[] = [];
  const leaveGap = (store: Gap['store'], what: string) => (error: unknown) =>
    void gaps.push({ store, error, text: `${what} couldn't be read: ${errorMessage(error)}` });
  const [locks, jobs] = await Promise.all([
    readWithin(stores, waitMs, () => stores.findClient())
      .then((locks) => locks && survey(locks.context, waitMs))
      .catch(leaveGap('backend', 'locks')),
    readWithin(stores, waitMs, async (limits) => {
      const database = await stores.findDatabase();
      return database && (await diagnoseJobs(database, limits));
    }).catch(leaveGap('database', 'jobs and effects')),
  ]);
  for (const text of locks?.gaps ?? []) gaps.push({ store: 'backend', text });
  if (jobs?.effects.length === EFFECTS_MAX)
    gaps.push({
      store: 'database',
      text: `only the first ${EFFECTS_MAX} effects that need manual intervention were counted`,
    });
  const findings = [...(jobs ? listJobFindings(jobs) : []), ...(locks?.findings ?? [])];
  return { atMs, locks, jobs, findings, gaps };
}
