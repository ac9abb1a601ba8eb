/** The last steps of a job's story, which say where the job is now and why. */
import type { ComponentChildren } from 'preact';
import type { JobHistory } from '../../../../holdfast/src/model/job-browser.ts';
import { describeWaiting, isWaitingForKey } from '../../../../holdfast/src/operator/advice.ts';
import { formatDateTime, now } from '../../clock.ts';
import { linkTo, linkToJob } from '../../navigation.ts';
import { labelState, Moment } from '../../parts.tsx';

export interface Step {
  readonly title: string;
  readonly atMs?: number | undefined;
  readonly detail?: ComponentChildren;
  readonly error?: string | undefined;
  readonly tone?: 'good' | 'warning' | 'bad' | 'pending' | undefined;
}

export function listStatusSteps(job: JobHistory): Step[] {
  const { failureHandler, error } = job;
  if (failureHandler === undefined) return [describeStatus(job)];
  const steps: Step[] = [{ title: 'Gave up', error, tone: 'bad' }, describeHandler(job)];
  return failureHandler === 'pending'
    ? steps
    : [...steps, { ...describeStatus(job), error: undefined }];
}

function describeHandler(job: JobHistory): Step {
  const { failureHandler, failureHandlerError: error, state, holder, dueAtMs = 0 } = job;
  if (failureHandler === 'completed') return { title: 'onFailure committed', tone: 'good' };
  if (failureHandler === 'failed') return { title: 'onFailure failed', error, tone: 'bad' };
  const wait =
    dueAtMs > now.value ? (
      <>
        Its next attempt is <Moment ms={dueAtMs} />.
      </>
    ) : (
      "It's waiting for a worker."
    );
  const detail = state === 'running' ? `It's running on ${holder}.` : wait;
  return { title: 'onFailure is pending', detail, error, tone: 'pending' };
}

function describeStatus(job: JobHistory): Step {
  const { name, error, effect, coalescedInto, updatedAtMs: atMs } = job;
  const effectLink = effect && <a href={linkTo('effects', effect)}>{effect}</a>;
  switch (job.state) {
    case 'completed':
      return { title: 'Completed', atMs, tone: 'good' };
    case 'failed':
      return { title: 'Failed', atMs, error, tone: 'bad' };
    case 'in-doubt':
      return {
        title: 'Stopped in doubt',
        atMs,
        detail: <>The job resumes once {effectLink} is resolved.</>,
        tone: 'bad',
      };
    case 'cancelled':
      return {
        title: 'Cancelled',
        atMs,
        detail: effectLink && <>Its effect {effectLink} was abandoned.</>,
        error: effectLink ? undefined : error,
      };
    case 'skipped': {
      const into = coalescedInto && (
        <>
          Coalesced into <a href={linkToJob({ name, id: coalescedInto })}>{coalescedInto}</a>, which
          runs instead.
        </>
      );
      return { title: 'Skipped', atMs, detail: into || error };
    }
    case 'running':
      return describeRunning(job);
    default:
      return { ...(isWaitingForKey(job) ? describeLine(job) : describeWait(job)), error };
  }
}

function describeRunning({ isStalled, updatedAtMs }: JobHistory): Step {
  return {
    title: isStalled ? 'Running, but stalled' : 'Running',
    detail: (
      <>
        It started or last committed <Moment ms={updatedAtMs} />.
      </>
    ),
    tone: isStalled ? 'bad' : 'pending',
  };
}

function describeWait(job: JobHistory): Step {
  const { state, attempts, dueAtMs = 0 } = job;
  const isBackingOff = attempts > 0 && dueAtMs > now.value;
  const waiting = isBackingOff ? 'Waiting to retry' : 'Waiting for a worker';
  return {
    title: state === 'delayed' ? (attempts > 0 ? 'Snoozed' : 'Delayed') : waiting,
    detail: (
      <>
        Due <Moment ms={dueAtMs} /> ({formatDateTime(dueAtMs)}).
      </>
    ),
    tone: 'pending',
  };
}

function describeLine({ name, orderingKey, keyHolder, ahead }: JobHistory): Step {
  const link = (id: string) => <a href={linkToJob({ name, id })}>{id}</a>;
  return {
    title: 'Waiting for its ordering key',
    detail: (
      <>
        {keyHolder ? (
          <>
            Waiting for {link(keyHolder.id)}, which holds {orderingKey} and is{' '}
            {labelState(keyHolder.state).toLowerCase()}.
          </>
        ) : (
          `No job holds ${orderingKey} right now.`
        )}{' '}
        {ahead ? (
          <>
            This job is in line behind {describeWaiting(ahead.count)}, right after{' '}
            {link(ahead.lastId)}.
          </>
        ) : (
          'This job is next in line.'
        )}
      </>
    ),
    tone: 'pending',
  };
}
