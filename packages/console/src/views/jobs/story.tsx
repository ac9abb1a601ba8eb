/**
 * Tells a job's story from what its row records. The row only has times for the latest attempt, and none for when the job was
 * enqueued, so some steps don't have a time.
 */
import type { ComponentChildren, JSX } from 'preact';
import type { JobHistory } from '../../../../holdfast/src/model/job-browser.ts';
import type { EffectReport } from '../../../../holdfast/src/model/jobs.ts';
import { countNoun } from '../../../../holdfast/src/operator/advice.ts';
import { formatDateTime, formatElapsed } from '../../clock.ts';
import { linkTo, linkToJob } from '../../navigation.ts';
import { State } from '../../parts.tsx';
import { describeInterruptions, describeStatus, type Step } from './status.tsx';

type TimedStep = Step & { readonly sortMs: number };

export function Story({ job }: { readonly job: JobHistory }): JSX.Element {
  const steps = [
    describeOrigin(job),
    ...describeEarlierAttempts(job),
    ...listEvents(job).sort((a, b) => a.sortMs - b.sortMs),
    describeStatus(job),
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

function describeOrigin({ parent, scheduledAtMs, name }: JobHistory): Step {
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
  return { title: 'Enqueued', detail };
}

function describeEarlierAttempts(job: JobHistory): Step[] {
  const { attempts, state, error } = job;
  if (attempts < 2) return [];
  const title = `${countNoun(attempts - 1, 'earlier attempt')} didn't finish`;
  // In any other state, the counters and the error may be about the latest attempt, so the last step reports them.
  if (state !== 'running' && state !== 'completed') return [{ title, tone: 'warning' }];
  const detail =
    describeInterruptions(job) ??
    "An attempt stops if it throws, snoozes, or loses its worker. The reason isn't kept once the job makes progress.";
  const takeover = job.crashes > 0 ? ' The job was then taken over.' : '';
  return [{ title, detail: detail + takeover, error, tone: 'warning' }];
}

function listEvents(job: JobHistory): TimedStep[] {
  const { lastDueAtMs, resumedAtMs, startedAtMs, attempts } = job;
  const timed = (atMs: number | undefined, step: Step): TimedStep[] =>
    atMs === undefined ? [] : [{ ...step, atMs, sortMs: atMs }];
  // A pending job's due time is part of its status, and a cancelled job may never have reached its due time.
  const hasBecomeDue =
    job.dueAtMs === undefined && lastDueAtMs !== resumedAtMs && lastDueAtMs! <= job.updatedAtMs;
  const effects = job.effects.flatMap((one) => timed(one.firstCalledAtMs, describeEffect(one)));
  return [
    ...timed(resumedAtMs, {
      title: 'Run requested',
      detail: 'By an operator, or because its effect was resolved.',
    }),
    ...timed(hasBecomeDue ? lastDueAtMs : undefined, { title: 'Ready to run' }),
    ...timed(attempts > 0 ? startedAtMs : undefined, describeStart(job)),
    ...describeProgress(job).map((step) => ({ ...step, sortMs: startedAtMs ?? 0 })),
    ...effects,
  ];
}

function describeStart({ attempts, holder, startedAtMs = 0, lastDueAtMs }: JobHistory): Step {
  const waitedMs = startedAtMs - (lastDueAtMs ?? Infinity);
  // A takeover doesn't move the due time, so for later attempts the difference would include time spent running.
  const wait =
    attempts === 1 && waitedMs >= 0
      ? `, after waiting ${formatElapsed(waitedMs)} for a worker`
      : '';
  return {
    title: attempts > 1 ? `Attempt ${attempts} started` : 'Started',
    detail: `On ${holder}${wait}.`,
  };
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

function describeProgress({ commits, hasCheckpoint, attempts }: JobHistory): Step[] {
  if (commits === 0) return [];
  const span = attempts > 1 ? ' across all attempts' : '';
  return [
    {
      title: hasCheckpoint ? 'Saved a checkpoint' : 'Committed changes',
      detail: `${countNoun(commits, 'transaction')} committed${span}. Commit times aren't recorded.`,
    },
  ];
}
