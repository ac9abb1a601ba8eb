/**
 * The repair actions that the console and the CLI offer. Each result explains what happens next and
 * how to undo it.
 */
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { JobOperations } from '../model/job-operations.ts';
import type {
  BulkRetryOptions,
  BulkRetryResult,
  DatabaseWaitOptions,
  EffectDetails,
  EffectResolution,
  JobDetails,
  JobFilter,
  JobId,
  JobReport,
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
  /** How many jobs a bulk retry skipped. */
  readonly skipped?: BulkRetryResult['skipped'];
}

export type JobRepair = 'retry' | 'restart' | 'cancel';

const RESUMES =
  "If a job was in doubt because of this effect, it resumes automatically. Otherwise, the effect continues the next time it's called.";
const DECIDED: Readonly<Record<Decision, string>> = {
  response: `The response is saved. ${RESUMES}`,
  'call-again': `Another call is allowed. ${RESUMES}`,
  abandon:
    'The effect is abandoned, and any job that was waiting for it is cancelled. To undo that, reopen the effect.',
  reopen:
    'The effect is open again. If it has no response, it needs another decision. If its job has an ordering key, that job stays cancelled until you retry it.',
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

/**
 * If you pass `seen`, which is the `describeVersion` of the job that the operator saw, a retry or
 * restart only applies to that version. If it could run the job out of order, it throws `conflict`
 * unless you pass `includeOrdered`.
 */
export async function repairJob(
  database: JobOperations,
  repair: JobRepair,
  {
    name,
    id,
    force,
    seen,
    includeOrdered,
    ...limits
  }: JobId & RetryOptions & BulkRetryOptions & { readonly seen?: string | undefined },
): Promise<Outcome> {
  if (repair === 'cancel') {
    const job = await database.jobs.get(name, id, limits);
    await database.jobs.cancel(name, id, limits);
    const text =
      'The job is cancelled. Anything it already committed or called stays in place. To undo the cancellation, retry the job before its retention runs out.';
    return { text: text + (job ? describeCancelCaveat(job) : '') };
  }
  const before = await requireJob(database, { name, id }, limits);
  if (seen !== undefined && seen !== describeVersion(before))
    throw new HoldfastError(
      'conflict',
      'The job changed after this page loaded it, so nothing was done. Check its current state, and try again.',
    );
  if (mayRunOutOfOrder(before) && !includeOrdered)
    throw new HoldfastError(
      'conflict',
      `Nothing was changed. ${OUT_OF_ORDER} If that's safe, confirm with \`includeOrdered\`.`,
    );
  await database.jobs[repair](name, id, { ...limits, force });
  if (repair === 'retry' && before.state === 'running')
    return { text: 'The job is already running. If it hangs, restart it.' };
  if (before.effect !== undefined)
    return { text: `The job is due, but its effect may stop it again. ${adviseOnJob(before)}` };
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
  { includeOrdered, ...options }: JobFilter & BulkRetryOptions,
): Promise<Outcome> {
  if (repair === 'cancel') {
    const count = await jobs.cancelFailed(options);
    return {
      count,
      text: `Cancelled ${countNoun(count, 'failed job')}. To undo that, list the cancelled jobs and retry each before its retention runs out.`,
    };
  }
  return describeBulkRetry(await jobs.retryFailed({ ...options, includeOrdered }));
}

export function describeBulkRetry({ retried, skipped }: BulkRetryResult): Outcome {
  const { orderingKey, atMostOnce } = skipped;
  const sentences = [
    `Retrying ${countNoun(retried, 'failed or in-doubt job')}.`,
    atMostOnce > 0 &&
      `Skipped ${countNoun(atMostOnce, 'job')} with atMostOnce, which you can only retry one at a time.`,
    orderingKey > 0 &&
      `Skipped ${countNoun(orderingKey, 'job')} with an ordering key, because newer jobs with the same key may already have run.`,
  ];
  return { count: retried, skipped, text: sentences.filter(Boolean).join(' ') };
}

export async function resolveEffect(
  database: JobOperations,
  resolution: EffectResolution,
  {
    id,
    version,
    ...limits
  }: DatabaseWaitOptions & { readonly id: string; readonly version: string },
): Promise<Outcome> {
  await database.effects.resolve(id, resolution, { ...limits, version });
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
