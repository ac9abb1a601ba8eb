/** What the console and the command say about one job or effect. Pure, also for browsers. */
import {
  type EffectReport,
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
  response: 'It has happened: store its response',
  'call-again': 'It has not happened: allow another call',
  abandon: 'Abandon it: call and store nothing, until it is reopened',
  reopen: 'Reopen it: go on where it was abandoned',
  acknowledge: 'I have dealt with the late response',
};

/** The kind of finding for an effect that needs a person. */
export function findEffectKind({
  state,
}: EffectReport): 'effect-in-doubt' | 'late-response' | 'unfinished-effect' {
  if (state === 'in-doubt') return 'effect-in-doubt';
  return state === 'late-response' ? state : 'unfinished-effect';
}

export function adviseOnEffect(effect: EffectReport): string | undefined {
  const { state, idempotencyKey, holder, needsIntervention, mayStillCall, retryableUntilMs } =
    effect;
  if (state === 'abandoned')
    return 'The call may have happened, and nothing is stored. To go on, reopen the effect.';
  if (state !== 'in-doubt') return needsIntervention ? ADVICE[findEffectKind(effect)] : undefined;
  const sentences = [
    !needsIntervention && 'Its job is still active, and may settle this by itself.',
    retryableUntilMs &&
      `Until ${new Date(retryableUntilMs).toJSON()}, the provider recognizes a repeated call, so it is enough to retry the job or to repeat the request.`,
    `To decide, ask the provider. It may never have got the key ${idempotencyKey}, so search by the payload and the time too.`,
    mayStillCall &&
      `The process ${holder} may only be paused, and can still make its call. Call again only once that process has ended, and the provider has no such call after that.`,
  ];
  return sentences.filter(Boolean).join(' ');
}

export function adviseOnJob(job: JobReport): string | undefined {
  const { state, effect, isStalled, isAtMostOnce, holdsKey } = job;
  if (state === 'in-doubt') {
    const blocked = holdsKey ? ' Until then, it blocks later jobs with the same ordering key.' : '';
    return `The effect "${effect}" tells whether a retry helps. Otherwise resolve it, and the job resumes automatically.${blocked}`;
  }
  if (state === 'cancelled')
    return effect === undefined
      ? "To undo the cancellation, retry the job. It's then due immediately, even if it was delayed."
      : `The effect "${effect}" was abandoned. To go on, reopen it.`;
  if (state === 'failed' && isAtMostOnce)
    return 'This job has atMostOnce. Find out what it has done, and retry it only if that may happen twice. Otherwise cancel it.';
  if (state === 'failed') return ADVICE['failed-job'];
  if (isWaitingForKey(job))
    return "This job runs after the earlier jobs with the same ordering key. Retrying it won't move it ahead.";
  return isStalled ? ADVICE['stalled-job'] : undefined;
}

export const OUT_OF_ORDER =
  'If later jobs with the same ordering key have already run, this one may overwrite their changes.';

/** Whether retrying this job could run it after later jobs with its ordering key. */
export function mayRunOutOfOrder({ state, orderingKey }: JobReport): boolean {
  return orderingKey !== undefined && (state === 'failed' || state === 'cancelled');
}

export function isWaitingForKey({ state, orderingKey, holdsKey }: JobReport): boolean {
  return state === 'waiting' && orderingKey !== undefined && !holdsKey;
}

/** Formats `waitingForKey`, such as `3 jobs` or `1000 or more jobs`. */
export function describeWaiting(count: number): string {
  return count < WAITING_FOR_KEY_MAX ? countNoun(count, 'job') : `${count} or more jobs`;
}

export function describeState({ state, isStalled }: JobReport): JobState | 'stalled' {
  return isStalled ? 'stalled' : state;
}

/** The error of a job that an effect has stopped would only repeat the report on that effect. */
export function describeCause(job: JobReport): string | undefined {
  const { state, effect, error, coalescedInto } = job;
  if (coalescedInto !== undefined) return `coalesced into "${coalescedInto}"`;
  if (isWaitingForKey(job)) return 'waiting for its ordering key';
  if (effect === undefined) return error;
  return state === 'cancelled'
    ? `the effect "${effect}" was abandoned`
    : `waits for the effect "${effect}"`;
}

/** Such as `5 failed, 20 waiting`. */
export function describeCounts(counts: JobCounts): string {
  return JOB_STATES.flatMap((state) => (counts[state] ? `${counts[state]} ${state}` : [])).join(
    ', ',
  );
}

export function countNoun(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}
