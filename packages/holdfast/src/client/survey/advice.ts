/** What the console and the command say about one job or effect. Pure, also for browsers. */
import type { EffectReport, JobCounts, JobReport, JobState } from '../../model/work.ts';
import { ADVICE } from './findings.ts';

export type Decision = EffectReport['actions'][number];

export const JOB_STATES: readonly JobState[] = [
  'failed',
  'parked',
  'running',
  'waiting',
  'cancelled',
  'done',
  'skipped',
];

export const DECISIONS: Readonly<Record<Decision, string>> = {
  answer: 'It has happened: store its answer',
  'call-again': 'It has not happened: allow another call',
  abandon: 'Abandon it: call and store nothing, until it is reopened',
  reopen: 'Reopen it: go on where it was abandoned',
  acknowledge: 'I have dealt with the late answer',
};

/** The kind of finding for an effect that needs a person. */
export function findEffectKind({
  state,
}: EffectReport): 'effect-in-doubt' | 'late-answer' | 'unfinished-effect' {
  if (state === 'in-doubt') return 'effect-in-doubt';
  return state === 'late-answer' ? state : 'unfinished-effect';
}

export function adviseOnEffect(effect: EffectReport): string | undefined {
  const { state, key, holder, needsPerson, mayStillCall, repeatableUntilMs } = effect;
  if (state === 'abandoned')
    return 'The call may have happened, and nothing is stored. To go on, reopen the effect.';
  if (state !== 'in-doubt') return needsPerson ? ADVICE[findEffectKind(effect)] : undefined;
  const sentences = [
    !needsPerson && 'Its job is still active, and may settle this by itself.',
    repeatableUntilMs &&
      `Until ${new Date(repeatableUntilMs).toJSON()}, the provider recognizes a repeated call, so it is enough to retry the job or to repeat the request.`,
    `To decide, ask the provider. It may never have got the key ${key}, so search by the input and the time too.`,
    mayStillCall &&
      `The process ${holder} may only be paused, and can still make its call. Call again only once that process has ended, and the provider has no such call after that.`,
  ];
  return sentences.filter(Boolean).join(' ');
}

export function adviseOnJob({
  state,
  effect,
  isStalled,
  isAtMostOnce,
}: JobReport): string | undefined {
  if (state === 'parked')
    return `The effect "${effect}" tells whether a retry helps. Otherwise resolve it, and the job goes on by itself.`;
  if (state === 'cancelled')
    return effect === undefined
      ? 'To undo the cancellation, retry the job.'
      : `The effect "${effect}" was abandoned. To go on, reopen it.`;
  if (state === 'failed' && isAtMostOnce)
    return 'This job has atMostOnce. Find out what it has done, and retry it only if that may happen twice. Otherwise cancel it.';
  if (state === 'failed') return ADVICE['failed-job'];
  return isStalled ? ADVICE['stalled-job'] : undefined;
}

export function describeState({ state, isStalled }: JobReport): JobState | 'stalled' {
  return isStalled ? 'stalled' : state;
}

/** The error of a job that an effect has stopped would only repeat the report on that effect. */
export function describeCause({ state, effect, error }: JobReport): string | undefined {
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
