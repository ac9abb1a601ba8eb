/** Finds what needs attention in all stores. The console, the commands and the metrics get their findings here. */
import { errorMessage } from '../../model/errors.ts';
import { readWithin, type Stores } from '../stores.ts';
import type { Finding } from './findings.ts';
import { type JobsDiagnosis, listJobFindings } from './job-findings.ts';
import { diagnoseJobs, EFFECTS_MAX } from './jobs.ts';
import { type Survey, survey } from './locks.ts';

/** Something that could not be looked at. Only without gaps does a lack of findings mean that all is well. */
export interface Gap {
  readonly store: 'backend' | 'database';
  readonly text: string;
  /** Present if nothing of the store was read. */
  readonly error?: unknown;
}

export interface Diagnosis {
  readonly atMs: number;
  /** A part is absent if its store does not exist, or cannot be read. */
  readonly locks: Survey | undefined;
  readonly jobs: JobsDiagnosis | undefined;
  readonly findings: readonly Finding[];
  readonly gaps: readonly Gap[];
}

/** Never rejects: a store that fails or is silent for `waitMs` leaves a gap. */
export async function diagnose(stores: Stores, waitMs = 10_000): Promise<Diagnosis> {
  const atMs = stores.clock.wall();
  const gaps: Gap[] = [];
  const leaveGap = (store: Gap['store'], what: string) => (error: unknown) =>
    void gaps.push({ store, error, text: `${what} cannot be read: ${errorMessage(error)}` });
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
