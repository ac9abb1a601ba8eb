/**
 * The repair actions that the console and the CLI offer. Each result explains what happens next and
 * how to undo it.
 */
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { JobOperations } from '../model/job-operations.ts';
import {
  type BulkRetryResult,
  type DatabaseWaitOptions,
  type EffectDetails,
  type EffectResolution,
  isPayloadErased,
  type JobDetails,
  type JobFilter,
  type JobId,
  type JobReport,
} from '../model/jobs.ts';
import {
  adviseOnJob,
  CANNOT_RETRY,
  countNoun,
  DECISIONS,
  type Decision,
  describeVersion,
  ERASES_PAYLOAD,
  ERASES_PAYLOADS,
  mayRunOutOfOrder,
  OUT_OF_ORDER,
} from './advice.ts';
import { readAll } from './pages.ts';

export interface Outcome {
  readonly text: string;
  /** How many jobs a bulk retry or cancellation changed. */
  readonly count?: number;
  /** How many jobs a bulk retry skipped. */
  readonly skipped?: BulkRetryResult['skipped'];
  /** True if a cancellation erased a payload, so that a retry can't undo it. */
  readonly isPermanent?: boolean;
}

export type JobRepair = 'retry' | 'restart' | 'cancel';

/** The risks that an operator has accepted. A repair with any other risk throws `conflict` and changes nothing. */
export interface Confirmations {
  /** A job may run after newer jobs with its ordering key. */
  readonly includeOrdered?: boolean | undefined;
  /** Cancelling may erase a payload, which can't be undone. */
  readonly erasePayload?: boolean | undefined;
}

interface RepairOptions extends JobId, Confirmations, DatabaseWaitOptions {
  /** A retry may run an `atMostOnce` job again, and a cancellation may skip a pending `onFailure` handler. */
  readonly force?: boolean | undefined;
  /** The `describeVersion` of the job that the operator saw. A retry or restart only applies to that version. */
  readonly seen?: string | undefined;
}

const HANDLER_PENDING = "The job has given up, and its onFailure handler hasn't committed yet.";
const CONFIRM_ERASING = 'To go ahead, confirm with `erasePayload`.';
const RESUMES =
  "If a job was in doubt because of this effect, it resumes automatically. Otherwise, the effect continues the next time it's called.";
const DECIDED: Readonly<Record<Decision, string>> = {
  response: `The response is saved. ${RESUMES}`,
  'call-again': `Another call is allowed. ${RESUMES}`,
  abandon:
    'The effect is abandoned, and any job that was waiting for it is cancelled. To undo that, reopen the effect.',
  reopen:
    'The effect is open again. If it has no response, it needs another decision. If its job has an ordering key or a unique key, that job stays cancelled until you retry it.',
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
 * Retries, restarts, or cancels one job. Unlike the methods of `Jobs`, this doesn't wait for a
 * pending `onFailure` handler. The job frees its keys when that handler commits, so the risks could
 * then differ from the ones that the operator confirmed.
 */
export async function repairJob(
  database: JobOperations,
  repair: JobRepair,
  options: RepairOptions,
): Promise<Outcome> {
  const { name, id, force, seen, includeOrdered, erasePayload, ...limits } = options;
  const before = await requireJob(database, { name, id }, limits);
  if (repair === 'cancel') {
    ensureMayCancel(before, options);
    await database.jobs.cancel(name, id, { ...limits, force });
    return describeCancellation(before);
  }
  ensureMayRetry(before, options);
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

function ensureMayRetry(job: JobReport, { seen, includeOrdered }: RepairOptions): void {
  if (seen !== undefined && seen !== describeVersion(job))
    throw new HoldfastError(
      'conflict',
      'The job changed after this page loaded it, so nothing was done. Check its current state, and try again.',
    );
  if (job.failureHandler === 'pending')
    throw unchanged(`${HANDLER_PENDING} Retry the job once it's marked as failed.`);
  if (job.state === 'cancelled' && isPayloadErased(job)) throw unchanged(CANNOT_RETRY);
  if (mayRunOutOfOrder(job) && !includeOrdered)
    throw unchanged(`${OUT_OF_ORDER} If that's safe, confirm with \`includeOrdered\`.`);
}

function ensureMayCancel(job: JobReport, { force, erasePayload }: RepairOptions): void {
  if (job.failureHandler === 'pending' && !force)
    throw unchanged(`${HANDLER_PENDING} To skip that handler, confirm with \`force\`.`);
  if (!job.keepsPayload && !isPayloadErased(job) && !erasePayload)
    throw unchanged(`${ERASES_PAYLOAD} ${CONFIRM_ERASING}`);
}

function unchanged(why: string): HoldfastError {
  return new HoldfastError('conflict', `Nothing was changed. ${why}`);
}

function describeCancellation(job: JobReport): Outcome {
  const sentences = [
    'The job is cancelled. Anything it already committed or called stays in place.',
    job.failureHandler === 'pending' && "Its onFailure handler won't run again.",
    job.keepsPayload ? describeUndo(job) : CANNOT_RETRY,
  ];
  return { text: sentences.filter(Boolean).join(' '), isPermanent: !job.keepsPayload };
}

/** Says how to undo a cancellation, and what a retry can't restore. */
function describeUndo({ state, orderingKey, uniqueKey }: JobReport): string {
  return [
    'To undo the cancellation, retry the job before its retention runs out.',
    state === 'delayed' ? ' A retry makes it due immediately, not at its original time.' : '',
    orderingKey ? ' Later jobs with its ordering key may run before a retry does.' : '',
    uniqueKey ? " You can't retry it while another job has its unique key." : '',
  ].join('');
}

export async function repairFailed(
  database: JobOperations,
  repair: 'retry' | 'cancel',
  { includeOrdered, erasePayload, ...options }: JobFilter & Confirmations & DatabaseWaitOptions,
): Promise<Outcome> {
  const { jobs } = database;
  if (repair === 'retry')
    return describeBulkRetry(await jobs.retryFailed({ ...options, includeOrdered }));
  const isPermanent = await hasPayloadToErase(database, options);
  if (isPermanent && !erasePayload) throw unchanged(`${ERASES_PAYLOADS} ${CONFIRM_ERASING}`);
  const count = await jobs.cancelFailed(options);
  const undo = isPermanent
    ? "The ones whose type has keepPayload: false can't be retried, because their payloads are erased."
    : 'To undo that, list the cancelled jobs and retry each before its retention runs out.';
  return { count, isPermanent, text: `Cancelled ${countNoun(count, 'failed job')}. ${undo}` };
}

async function hasPayloadToErase(
  { jobs }: JobOperations,
  options: JobFilter & DatabaseWaitOptions,
): Promise<boolean> {
  // `cancelFailed` rejects a call without a filter, so there's no need to read every failed job first.
  if ((options.name ?? options.parent) === undefined) return false;
  for await (const job of readAll((page) => jobs.list({ ...options, ...page, state: 'failed' })))
    if (!job.keepsPayload) return true;
  return false;
}

export function describeBulkRetry({ retried, skipped }: BulkRetryResult): Outcome {
  const { orderingKey, atMostOnce, uniqueKey } = skipped;
  const sentences = [
    `Retrying ${countNoun(retried, 'failed or in-doubt job')}.`,
    atMostOnce > 0 &&
      `Skipped ${countNoun(atMostOnce, 'job')} with atMostOnce, which you can only retry one at a time.`,
    orderingKey > 0 &&
      `Skipped ${countNoun(orderingKey, 'job')} with an ordering key, because newer jobs with the same key may already have run.`,
    uniqueKey > 0 &&
      `Skipped ${countNoun(uniqueKey, 'job')} with a unique key, because another unfinished job has the same key.`,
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
