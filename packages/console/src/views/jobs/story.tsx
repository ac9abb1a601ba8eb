/**
 * Tells a job's story from what its row records: when it was enqueued, its last attempts, and its
 * effects. Commits aren't recorded individually, so that step doesn't have a time.
 */
import type { ComponentChildren, JSX } from 'preact';
import type { JobHistory } from '../../../../holdfast/src/model/job-browser.ts';
import type { EffectReport } from '../../../../holdfast/src/model/jobs.ts';
import { countNoun } from '../../../../holdfast/src/operator/advice.ts';
import { formatDateTime, formatElapsed } from '../../clock.ts';
import { linkTo, linkToJob } from '../../navigation.ts';
import { State } from '../../parts.tsx';
import { listStatusSteps, type Step } from './status.tsx';

type TimedStep = Step & { readonly sortMs: number };
type Attempt = JobHistory['recentAttempts'][number];

/**
 * The label for each attempt's outcome. Running and completed attempts only say "started," because
 * the story's last step already gives the job's state.
 */
const OUTCOMES: Readonly<Record<Attempt['outcome'], readonly [text: string, tone?: Step['tone']]>> =
  {
    running: ['started'],
    completed: ['started'],
    error: ['threw an error', 'warning'],
    timeout: ['timed out', 'warning'],
    crash: ['crashed', 'warning'],
    conflict: ['conflicted with another transaction', 'warning'],
    snoozed: ['snoozed'],
    'handed-over': ['was handed over'],
    cancelled: ['was cancelled'],
    restarted: ['was restarted'],
  };
/** A job that's due right away doesn't need a separate step for becoming due. */
const DELAY_MS_MIN = 1_000;

export function Story({ job }: { readonly job: JobHistory }): JSX.Element {
  const steps = [
    describeOrigin(job),
    ...describeEarlierAttempts(job),
    ...listEvents(job).sort((a, b) => a.sortMs - b.sortMs),
    ...listStatusSteps(job),
  ];
  return (
    <section class="card">
      <h2>History</h2>
      <ol class="story links">
        {steps.map(({ title, atMs, detail, error, tone }, at) => (
          <li key={at} class={tone}>
            <b>{title}</b>
            {atMs !== undefined && <time class="faint">{formatDateTime(atMs)}</time>}
            {detail && <p>{detail}</p>}
            {error && <pre>{error}</pre>}
          </li>
        ))}
      </ol>
    </section>
  );
}

function describeOrigin({ parent, scheduledAtMs, enqueuedAtMs, name }: JobHistory): Step {
  if (scheduledAtMs !== undefined)
    return {
      title: 'Scheduled',
      atMs: scheduledAtMs,
      detail: (
        <>
          A run of the schedule <a href={linkTo('schedules', name)}>{name}</a>.
        </>
      ),
    };
  const detail: ComponentChildren = parent && (
    <>
      By <a href={linkToJob(parent)}>{parent.id}</a> ({parent.name}).
    </>
  );
  return { title: 'Enqueued', atMs: enqueuedAtMs, detail };
}

function describeEarlierAttempts({ attempts, recentAttempts }: JobHistory): Step[] {
  const count = attempts - recentAttempts.length;
  if (count <= 0) return [];
  return [{ title: countNoun(count, 'earlier attempt'), detail: 'Only the last ten are kept.' }];
}

function listEvents(job: JobHistory): TimedStep[] {
  const { resumedAtMs, recentAttempts } = job;
  const timed = (atMs: number | undefined, step: Step): TimedStep[] =>
    atMs === undefined ? [] : [{ ...step, atMs, sortMs: atMs }];
  const lastStartMs = recentAttempts.at(-1)?.startedAtMs ?? job.startedAtMs ?? 0;
  return [
    ...timed(resumedAtMs, {
      title: 'Run requested',
      detail: 'By an operator, or because its effect was resolved.',
    }),
    ...timed(findDelayEnd(job), { title: 'Ready to run' }),
    ...recentAttempts.flatMap((one) => timed(findAttemptTime(one), describeAttempt(one, job))),
    ...describeCommits(job).map((step) => ({ ...step, sortMs: lastStartMs })),
    ...job.effects.flatMap((one) => timed(one.firstCalledAtMs, describeEffect(one))),
  ];
}

/**
 * Returns the time of the event that an attempt's label names. A failed attempt is listed at its
 * end, so that it comes after the external call that may have caused it.
 */
function findAttemptTime({ outcome, startedAtMs, endedAtMs = startedAtMs }: Attempt): number {
  return outcome === 'completed' ? startedAtMs : endedAtMs;
}

/**
 * Returns when the job was due for its first attempt, if that's still known. The stored due time is
 * overwritten whenever the job becomes due again.
 */
function findFirstDueTime({
  attempts,
  lastDueAtMs,
  recentAttempts,
}: JobHistory): number | undefined {
  const startedAtMs = recentAttempts[0]?.startedAtMs;
  return attempts === 1 && lastDueAtMs! <= startedAtMs! ? lastDueAtMs : undefined;
}

function findDelayEnd(job: JobHistory): number | undefined {
  const dueAtMs = findFirstDueTime(job);
  const wasDelayed = dueAtMs !== job.resumedAtMs && dueAtMs! - job.enqueuedAtMs >= DELAY_MS_MIN;
  return wasDelayed ? dueAtMs : undefined;
}

function describeAttempt(attempt: Attempt, job: JobHistory): Step {
  const [text, tone] = OUTCOMES[attempt.outcome];
  const dueAtMs = findFirstDueTime(job);
  const wait =
    dueAtMs === undefined
      ? ''
      : `, after waiting ${formatElapsed(attempt.startedAtMs - dueAtMs)} for a worker`;
  return {
    title: `Attempt ${attempt.attempt} ${text}`,
    detail: `On ${attempt.holder}${wait}. ${describeDuration(attempt)}`,
    tone,
  };
}

function describeDuration({ outcome, startedAtMs, endedAtMs }: Attempt): string {
  if (endedAtMs === undefined) return '';
  const duration = formatElapsed(endedAtMs - startedAtMs);
  if (outcome !== 'crash') return `It ran for ${duration}.`;
  return `The worker died, froze, or lost its connection, which was noticed ${duration} after the attempt started.`;
}

function describeEffect({ id, state, calls }: EffectReport): Step {
  return {
    title: 'Called an external API',
    detail: (
      <>
        <a href={linkTo('effects', id)}>{id}</a> {calls > 1 && `(${calls} calls) `}
        <State of={state} />
      </>
    ),
  };
}

function describeCommits({ commits, hasCheckpoint, attempts }: JobHistory): Step[] {
  if (commits === 0) return [];
  const span = attempts > 1 ? ' across all attempts' : '';
  return [
    {
      title: hasCheckpoint ? 'Saved a checkpoint' : 'Committed changes',
      detail: `${countNoun(commits, 'transaction')} committed${span}. Commit times aren't recorded.`,
    },
  ];
}
