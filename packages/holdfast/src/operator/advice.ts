/**
 * The advice that the console and the CLI give for a job or an effect. This module is pure, so it
 * also runs in browsers.
 */
import {
  type EffectReport,
  isPayloadErased,
  type JobCounts,
  type JobReport,
  type JobState,
  WAITING_FOR_KEY_MAX,
} from '../model/jobs.ts';
import { ADVICE } from './diagnosis/findings.ts';

export type Decision = EffectReport['actions'][number];

export const JOB_STATES: readonly JobState[] = [
  'failed',
  'in-doubt',
  'running',
  'waiting',
  'delayed',
  'cancelled',
  'completed',
  'skipped',
];

export const DECISIONS: Readonly<Record<Decision, string>> = {
  response: 'It went through: record its response',
  'call-again': "It didn't go through: allow another call",
  abandon: "Abandon it: don't call or store anything unless it's reopened",
  reopen: 'Reopen it: continue from where it was abandoned',
  acknowledge: "I've dealt with the late response",
};

/** Returns the kind of finding for an effect that needs manual intervention. */
export function findEffectKind({
  state,
}: EffectReport): 'effect-in-doubt' | 'late-response' | 'unfinished-effect' {
  if (state === 'in-doubt') return 'effect-in-doubt';
  return state === 'late-response' ? state : 'unfinished-effect';
}

export function adviseOnEffect(effect: EffectReport): string | undefined {
  const { state, idempotencyKey, holder, needsIntervention, mayStillCall } = effect;
  if (state === 'abandoned')
    return 'The call may have gone through, but nothing was stored. To continue, reopen the effect.';
  if (state !== 'in-doubt') return needsIntervention ? ADVICE[findEffectKind(effect)] : undefined;
  const sentences = [
    adviseOnRetrying(effect),
    `To find out what happened, ask the provider or look in its dashboard. Search for the idempotency key ${idempotencyKey}, and also by payload and time, in case the key was never sent.`,
    mayStillCall &&
      `The process ${holder} may only be paused, so it could still make the call. Before you allow another one, make sure that process has exited, and then check with the provider.`,
  ];
  return sentences.filter(Boolean).join(' ');
}

function adviseOnRetrying({ needsIntervention, retryableUntilMs }: EffectReport): string | false {
  if (retryableUntilMs === undefined)
    return !needsIntervention && 'Its job is still active and may resolve this automatically.';
  const window = describeWindow(retryableUntilMs);
  return needsIntervention
    ? `${window}, so you can simply retry the job or resend the request.`
    : `${window}, so its job can safely keep retrying, and you don't have to decide yet.`;
}

/** Starts a sentence about an effect whose `idempotentFor` window is open. */
export function describeWindow(untilMs: number, calls = 'this call'): string {
  const time = new Date(untilMs)
    .toJSON()
    .replace('T', ' ')
    .replace(/:[^:]+$/, ' UTC');
  return `Until ${time}, the provider deduplicates ${calls}`;
}

export function adviseOnJob(job: JobReport): string | undefined {
  if (job.failureHandler === 'pending') return HANDLER_PENDING;
  if (job.state === 'cancelled' && isPayloadErased(job)) return CANNOT_RETRY;
  const advice = adviseOnState(job);
  return mayRunOutOfOrder(job) ? `${advice} ${OUT_OF_ORDER}` : advice;
}

/** Warns that the application may still be waiting to hear that this job failed. */
export function warnAboutHandler({ failureHandler }: JobReport): string | undefined {
  if (failureHandler !== 'failed') return undefined;
  return "This job's onFailure handler never committed, and it won't run again for this failure. Unless you retry the job, make the handler's changes yourself.";
}

function adviseOnState(job: JobReport): string | undefined {
  const { state, effect, isStalled, isAtMostOnce, holdsKey } = job;
  if (state === 'in-doubt') {
    const blocked = holdsKey ? ' Until then, it blocks later jobs with the same ordering key.' : '';
    return `Check the effect "${effect}" to see whether a retry would help. If not, resolve it, and the job resumes automatically.${blocked}`;
  }
  if (state === 'cancelled')
    return effect === undefined
      ? "To undo the cancellation, retry the job before its retention runs out. It's then due immediately, even if it was delayed."
      : `The effect "${effect}" was abandoned. To continue, reopen it${(job.orderingKey ?? job.uniqueKey) === undefined ? '' : " if it isn't open, and then retry this job"}.`;
  if (state === 'failed' && isAtMostOnce)
    return "This job uses atMostOnce. Find out what it already did, and only retry it if that's safe to do twice. Otherwise, cancel it.";
  if (state === 'failed') return ADVICE['failed-job'];
  if (isWaitingForKey(job))
    return "This job runs after the earlier jobs with the same ordering key. Retrying it won't move it ahead.";
  return isStalled ? ADVICE['stalled-job'] : undefined;
}

const HANDLER_PENDING =
  "This job has given up, and it's marked as failed once its onFailure handler commits. You can't retry it until then. If that takes long, check the handler's error, and make sure that a worker is running.";
export const CANNOT_RETRY =
  "Cancelling this job erased its payload, so it can't be retried. To run it after all, enqueue it again.";
export const ERASES_PAYLOAD =
  "This job's type has keepPayload: false, so cancelling the job erases its payload, and you won't be able to retry it.";
export const ERASES_PAYLOADS =
  "Cancelling these jobs erases the payloads of the ones whose type has keepPayload: false, and you won't be able to retry those.";

export const OUT_OF_ORDER =
  'Newer jobs with the same ordering key may already have run, and an older job could overwrite their changes.';

/** Whether retrying this job could run it after newer jobs with its ordering key. */
export function mayRunOutOfOrder({
  state,
  orderingKey,
}: Pick<JobReport, 'state' | 'orderingKey'>): boolean {
  return orderingKey !== undefined && (state === 'failed' || state === 'cancelled');
}

export function isWaitingForKey({ state, orderingKey, holdsKey }: JobReport): boolean {
  return state === 'waiting' && orderingKey !== undefined && !holdsKey;
}

/** Formats `waitingForKey`, such as `3 jobs` or `1000 or more jobs`. */
export function describeWaiting(count: number): string {
  return count < WAITING_FOR_KEY_MAX ? countNoun(count, 'job') : `${count} or more jobs`;
}

/** A job whose `onFailure` handler is pending still counts as waiting or running, but its own handler won't run again. */
export type ShownState = JobState | 'stalled' | 'gave-up';

export function describeState({ state, isStalled, failureHandler }: JobReport): ShownState {
  if (failureHandler === 'pending') return 'gave-up';
  return isStalled ? 'stalled' : state;
}

/** Describes a pending or failed `onFailure` handler, as in `onFailure failed: Error: timeout`. */
export function describeHandler({
  failureHandler,
  failureHandlerError,
}: JobReport): string | undefined {
  if (failureHandler === undefined || failureHandler === 'completed') return undefined;
  const error = failureHandlerError === undefined ? '' : `: ${failureHandlerError}`;
  if (failureHandler === 'failed') return `onFailure failed${error}`;
  return error ? `onFailure is being retried${error}` : 'onFailure is pending';
}

/** Returns a job's progress, unless it has completed. Its last report may be less than 100%. */
export function findProgress({ state, progress }: JobReport): number | undefined {
  return state === 'completed' ? undefined : progress;
}

/**
 * If an effect is blocking the job, this names the effect, since the job's error would just
 * duplicate the effect's report.
 */
export function describeCause(job: JobReport): string | undefined {
  const { state, effect, error, coalescedInto } = job;
  if (coalescedInto !== undefined) return `coalesced into "${coalescedInto}"`;
  if (isWaitingForKey(job)) return 'waiting for its ordering key';
  if (effect === undefined) return error;
  return state === 'cancelled'
    ? `the effect "${effect}" was abandoned`
    : `waiting for the effect "${effect}"`;
}

/** Formats job counts, as in `5 failed, 20 waiting`. */
export function describeCounts(counts: JobCounts): string {
  return JOB_STATES.flatMap((state) => (counts[state] ? `${counts[state]} ${state}` : [])).join(
    ', ',
  );
}

export function countNoun(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}

/**
 * Returns a string that changes whenever the job starts an attempt or changes state. We use it to
 * reject a retry or restart if the job has changed since the operator saw it.
 */
export function describeVersion({ state, attempts }: JobReport): string {
  return `${state} ${attempts}`;
}
