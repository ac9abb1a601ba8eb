/** Reads just enough of a database's jobs, effects, and schedules to produce findings. */
import type { JobOperations } from '../../model/job-operations.ts';
import type { DatabaseWaitOptions, EffectReport, JobReport, JobSummary } from '../../model/jobs.ts';
import { readAll, readPages } from '../pages.ts';
import { type Blocker, type JobsDiagnosis, listDoubtedJobs } from './job-findings.ts';

/** Reading more effects than this would only increase the counts in the findings. */
export const EFFECTS_MAX = 5_000;

export async function diagnoseJobs(
  database: JobOperations,
  limits: DatabaseWaitOptions,
): Promise<JobsDiagnosis> {
  // An effect becomes in doubt before its job does, so reading jobs first means that we'll find
  // each in-doubt job's effect.
  const overview = await database.jobs.overview(limits);
  const schedules = await database.schedules.list(limits);
  const effects: EffectReport[] = [];
  const retriedEffects: EffectReport[] = [];
  for await (const effect of readAll((page) => database.effects.list({ ...page, ...limits }))) {
    if (effect.needsIntervention) effects.push(effect);
    else if (isBeingRetried(effect)) retriedEffects.push(effect);
    if (effects.length === EFFECTS_MAX) break;
  }
  const examples: JobReport[] = [];
  const blockers: Blocker[] = [];
  for (const summary of overview.names) {
    examples.push(...(await findExamples(database, summary, { effects, limits })));
    if (summary.blockedKeys > 0)
      blockers.push(...(await findBlocker(database, summary.name, limits)));
  }
  return { ...overview, schedules, effects, retriedEffects, examples, blockers };
}

function isBeingRetried({ state, calls, retryableUntilMs }: EffectReport): boolean {
  return retryableUntilMs !== undefined && (state === 'in-doubt' || calls > 1);
}

/** Finds one in-doubt job that holds an ordering key. Its payload is left out, because read-only users see the findings. */
async function findBlocker(
  { jobs }: JobOperations,
  name: string,
  limits: DatabaseWaitOptions,
): Promise<Blocker[]> {
  for await (const { id, holdsKey } of readAll((page) =>
    jobs.list({ name, state: 'in-doubt', ...page, ...limits }),
  )) {
    const job = holdsKey ? await jobs.get(name, id, limits) : undefined;
    if (job?.state !== 'in-doubt') continue;
    const { effect, orderingKey, waitingForKey } = job;
    return [{ name, id, effect, orderingKey, waitingForKey }];
  }
  return [];
}

/**
 * Finds one failed, one in-doubt, and one stalled job of this type whose problem isn't explained by
 * any of the `effects`.
 */
async function findExamples(
  { jobs }: JobOperations,
  { name, counts, stalled }: JobSummary,
  { effects, limits }: { effects: readonly EffectReport[]; limits: DatabaseWaitOptions },
): Promise<JobReport[]> {
  const find = async (state: JobReport['state'], isExample: (job: JobReport) => boolean) => {
    for await (const page of readPages((page) => jobs.list({ name, state, ...page, ...limits }))) {
      const found = page.filter(isExample);
      // A failed `onFailure` handler may have left the application's data wrong, so it's the better example.
      const example = found.find((job) => job.failureHandler === 'failed') ?? found[0];
      if (example) return [example];
    }
    return [];
  };
  const effectIds = new Set<string | undefined>(effects.map(({ id }) => id));
  const doubted = listDoubtedJobs(effects, name, 'failed');
  const hasAllEffects = effects.length < EFFECTS_MAX;
  return [
    ...(counts.failed ? await find('failed', ({ id }) => !doubted.has(id)) : []),
    ...((counts['in-doubt'] ?? 0) > listDoubtedJobs(effects, name, 'in-doubt').size && hasAllEffects
      ? await find('in-doubt', ({ effect }) => !effectIds.has(effect))
      : []),
    ...(stalled ? (await jobs.list({ name, stalled: true, limit: 1, ...limits })).items : []),
  ];
}
