/**
 * The repair actions that the console and the CLI offer. Each result explains what happens next and
 * how to undo it.
 */
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { JobOperations } from '../model/job-operations.ts';
import type {
  DatabaseWaitOptions,
  EffectDetails,
  EffectResolution,
  JobDetails,
  JobFilter,
  JobId,
  JobReport,
  Jobs,
  RetryOptions,
} from '../model/jobs.ts';
import {
  adviseOnJob,
  countNoun,
  DECISIONS,
  type Decision,
  describeVersion,
  mayRunOutOfOrder,
  OUT_OF_ORDER,
} from './advice.ts';

export interface Outcome {
  readonly text: string;
  /** How many jobs a bulk retry or cancellation changed. */
  readonly count?: number;
}

export type JobRepair = 'retry' | 'restart' | 'cancel';

const RESUMES =
  "If a job was in doubt because of this effect, it resumes automatically. Otherwise, the effect continues the next time it's called.";
const DECIDED: Readonly<Record<Decision, string>> = {
  response: `The response is saved. ${RESUMES}`,
  'call-again': `Another call is allowed. ${RESUMES}`,
  abandon:
    'The effect is abandoned, and any job that was waiting for it is cancelled. To undo that, reopen the effect.',
  reopen: 'The effect is open again. If it has no response, it needs another decision.',
  acknowledge: 'The late response is acknowledged, and it stays on record with the effect.',
};

/** Throws `not-found` if the job doesn't exist. */
export async function requireJob(
  { jobs }: JobOperations,
  { name, id }: JobId,
  limits: DatabaseWaitOptions,
): Promise<JobDetails> {
  const job = await jobs.get(name, id, limits);
  if (job) return job;
  throw missingJob({ name, id });
}

export function missingJob({ name, id }: JobId): HoldfastError {
  return new HoldfastError(
    'not-found',
    `The "${name}" job "${id}" doesn't exist in this namespace.`,
  );
}

/** Throws `not-found` if the effect doesn't exist. */
export async function requireEffect(
  { effects }: JobOperations,
  id: string,
  limits: DatabaseWaitOptions,
): Promise<EffectDetails> {
  const effect = await effects.get(id, limits);
  if (effect) return effect;
  throw new HoldfastError('not-found', `Effect "${id}" doesn't exist in this namespace.`);
}

/** If you pass `seen`, which is the `describeVersion` of the job that the operator saw, a retry or restart only applies to that version. */
export async function repairJob(
  database: JobOperations,
  repair: JobRepair,
  {
    name,
    id,
    force,
    seen,
    ...limits
  }: JobId & RetryOptions & { readonly seen?: string | undefined },
): Promise<Outcome> {
  if (repair === 'cancel') {
    const job = await database.jobs.get(name, id, limits);
    await database.jobs.cancel(name, id, limits);
    const text =
      'The job is cancelled. Anything it already committed or called stays in place. To undo the cancellation, retry the job.';
    return { text: text + (job ? describeCancelCaveat(job) : '') };
  }
  const before = await requireJob(database, { name, id }, limits);
  if (seen !== undefined && seen !== describeVersion(before))
    throw new HoldfastError(
      'conflict',
      'The job changed after this page loaded it, so nothing was done. Check its current state, and try again.',
    );
  await database.jobs[repair](name, id, { ...limits, force });
  if (repair === 'retry' && before.state === 'running')
    return { text: 'The job is already running. If it hangs, restart it.' };
  if (before.effect !== undefined)
    return { text: `The job is due, but its effect may stop it again. ${adviseOnJob(before)}` };
  if (mayRunOutOfOrder(before)) return { text: `The job is due. ${OUT_OF_ORDER}` };
  if (before.orderingKey !== undefined && !before.holdsKey)
    return { text: 'The job is due, and it runs as soon as it gets its ordering key.' };
  if (before.state === 'delayed')
    return { text: 'The job is due now. The rest of its delay was skipped.' };
  return { text: 'The job is due. A worker will resume it from its checkpoint.' };
}

/** What a retry can't undo about a cancellation. */
function describeCancelCaveat({ state, orderingKey }: JobReport): string {
  return [
    state === 'delayed' ? ' A retry makes it due immediately, not at its original time.' : '',
    orderingKey ? ' Later jobs with its ordering key may run before a retry does.' : '',
  ].join('');
}

export async function repairFailed(
  { jobs }: JobOperations,
  repair: 'retry' | 'cancel',
  options: JobFilter & DatabaseWaitOptions,
): Promise<Outcome> {
  if (repair === 'cancel') {
    const count = await jobs.cancelFailed(options);
    return {
      count,
      text: `Cancelled ${countNoun(count, 'failed job')}. To undo that, list the cancelled jobs and retry each.`,
    };
  }
  const { retried: count } = await jobs.retryFailed(options);
  const rest = await explainLeftOut(jobs, options);
  return { count, text: `Retrying ${countNoun(count, 'failed or in-doubt job')}.${rest}` };
}

/** Says why a bulk retry left a job failed. Returns an empty string if it didn't leave any out. */
export async function explainLeftOut(
  jobs: Jobs,
  options: JobFilter & DatabaseWaitOptions,
): Promise<string> {
  const [left] = (await jobs.list({ ...options, state: 'failed', limit: 1 })).items;
  const { isAtMostOnce, orderingKey } = left ?? {};
  if (isAtMostOnce)
    return ' A job with atMostOnce has to be retried separately, with a confirmation.';
  if (orderingKey === undefined) return '';
  return " A job stays failed if a later one with its ordering key has already run. Retry it on its own if it's safe to run out of order, or cancel it.";
}

export async function resolveEffect(
  { effects }: JobOperations,
  resolution: EffectResolution,
  { id, ...options }: DatabaseWaitOptions & { readonly id: string; readonly version: string },
): Promise<Outcome> {
  await effects.resolve(id, resolution, options);
  return { text: DECIDED[typeof resolution === 'string' ? resolution : 'response'] };
}

/**
 * Throws `invalid-argument` if the decision or the response is invalid. The message never quotes
 * the response, which may contain secrets.
 */
export async function parseResolution(
  decision: string,
  readResponse: () => Promise<string>,
): Promise<EffectResolution> {
  if (!Object.hasOwn(DECISIONS, decision))
    throw invalidArgument(`The decision must be one of: ${Object.keys(DECISIONS).join(', ')}.`);
  if (decision !== 'response') return decision as EffectResolution;
  const json = await readResponse();
  try {
    return { response: JSON.parse(json) };
  } catch {
    throw invalidArgument('Expected the response as JSON, such as {"id":"a1"} or null.');
  }
}
