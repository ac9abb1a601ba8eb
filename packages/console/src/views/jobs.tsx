/** The list of jobs, and the page of one job, where a person retries or cancels them. */
import type { ComponentChildren, JSX } from 'preact';
import type { JobDetails, JobId, JobReport } from '../../../holdfast/src/model/jobs.ts';
import {
  adviseOnJob,
  describeCause,
  describeCounts,
  describeState,
  describeWaiting,
  isWaitingForKey,
  JOB_STATES,
  mayRunOutOfOrder,
  OUT_OF_ORDER,
} from '../../../holdfast/src/operator/advice.ts';
import type { JobReads } from '../../../holdfast/src/operator/console/protocol.ts';
import { ActionButton, IfAllowed, useAction } from '../actions.tsx';
import { actionCount, read } from '../api.ts';
import { linkTo, linkToItems, linkToJob, linkToOrderingKey, route } from '../navigation.ts';
import { type Column, Moment, State } from '../parts.tsx';
import { usePolling } from '../polling.ts';
import type { Query } from '../route.ts';
import { survey } from '../survey.ts';
import {
  Advice,
  Facts,
  HiddenData,
  jsonCell,
  PagedTable,
  ReadError,
  UPDATED,
} from './job-parts.tsx';

const PROGRESS: readonly Column<JobReport>[] = [
  { title: 'attempts', cell: ({ attempts }) => attempts, width: '4.7rem', isWide: true },
  { title: 'commits', cell: ({ commits }) => commits, width: '4.5rem', isWide: true },
  UPDATED,
];
const ORDERING_KEY: Column<JobReport> = {
  title: 'ordering key',
  cell: ({ orderingKey, holdsKey }) => (holdsKey ? `${orderingKey} (holds it)` : orderingKey),
  width: '2fr',
  isWide: true,
};
const COLUMNS: readonly Column<JobReport>[] = [
  { title: 'id', cell: ({ id }) => <b>{id}</b>, width: '3fr' },
  { title: 'name', cell: ({ name }) => name },
  ORDERING_KEY,
  { title: 'state', cell: (job) => <StateWithDueTime job={job} />, width: '7.5rem' },
  ...PROGRESS,
  { title: 'cause', cell: describeCause, width: '3fr', isWide: true },
];
const FACTS: readonly Column<JobReads['job']>[] = [
  { title: 'state', cell: (job) => <State of={describeState(job)} /> },
  ...PROGRESS,
  { title: 'crashes', cell: ({ crashes }) => crashes || undefined },
  {
    title: 'due',
    cell: ({ dueAtMs }) =>
      dueAtMs === undefined ? undefined : (
        <>
          {new Date(dueAtMs).toLocaleString()} (<Moment ms={dueAtMs} />)
        </>
      ),
  },
  {
    title: 'ordering key',
    cell: ({ name, orderingKey }) =>
      orderingKey && <a href={linkToOrderingKey(name, orderingKey)}>{orderingKey}</a>,
  },
  {
    title: 'key held by',
    cell: ({ name, id, keyHolder }) =>
      keyHolder?.id === id
        ? 'this job'
        : keyHolder && (
            <>
              <a href={linkToJob({ name, id: keyHolder.id })}>{keyHolder.id}</a> (
              <State of={keyHolder.state} />)
            </>
          ),
  },
  {
    title: 'waiting for key',
    cell: ({ waitingForKey }) =>
      waitingForKey === undefined ? undefined : describeWaiting(waitingForKey),
  },
  { title: 'holder', cell: ({ holder }) => holder },
  { title: 'cause', cell: causeCell },
  {
    title: 'started by',
    cell: ({ parent }) => parent && <a href={linkToJob(parent)}>{`${parent.name} ${parent.id}`}</a>,
  },
  { title: 'items', cell: (job) => <a href={linkToItems(job)}>the jobs that it has started</a> },
];
const DATA: readonly Column<JobDetails>[] = [
  { title: 'payload', cell: ({ payload }) => jsonCell(payload) },
  { title: 'checkpoint', cell: ({ checkpoint }) => jsonCell(checkpoint) },
  { title: 'result', cell: ({ result }) => jsonCell(result) },
  { title: 'error', cell: ({ errorDetail }) => errorDetail && <pre>{errorDetail}</pre> },
];

export function Jobs(): JSX.Element {
  const { subject, query = {} } = route.value;
  return subject === '' ? (
    <JobList query={query} />
  ) : (
    <JobPage name={query.name ?? ''} id={subject} />
  );
}

function causeCell(job: JobReport): ComponentChildren {
  const { name, effect, coalescedInto } = job;
  const cause = describeCause(job);
  if (coalescedInto) return <a href={linkToJob({ name, id: coalescedInto })}>{cause}</a>;
  return effect ? <a href={linkTo('effects', effect)}>{cause}</a> : cause;
}

function StateWithDueTime({ job }: { readonly job: JobReport }): JSX.Element {
  return (
    <>
      <State of={describeState(job)} />
      {job.state === 'delayed' && (
        <div class="faint">
          due <Moment ms={job.dueAtMs} />
        </div>
      )}
    </>
  );
}

function JobList({ query }: { readonly query: Query }): JSX.Element {
  const {
    name = '',
    state = '',
    orderingKey = '',
    parentName = '',
    parentId = '',
    after = '',
  } = query;
  const selection = { name, parentName, parentId };
  const polled = usePolling(
    (stop) => read('jobs', { ...selection, state, orderingKey, after }, stop),
    [actionCount.value],
  );
  const hasKeys = polled.answer?.items.some((job) => job.orderingKey !== undefined);
  return (
    <>
      {parentName ? (
        <h1 class="links">
          Started by{' '}
          <a href={linkToJob({ name: parentName, id: parentId })}>{`${parentName} ${parentId}`}</a>
        </h1>
      ) : (
        <Names only={name} />
      )}
      <Filter query={{ ...selection, state, orderingKey }} />
      {/* These buttons ignore the ordering key, so they would change jobs that the list doesn't show. */}
      {(name || parentName) && !orderingKey && (
        <IfAllowed kind="job" name={name}>
          <RepairAll query={selection} />
        </IfAllowed>
      )}
      <PagedTable
        polled={polled}
        columns={COLUMNS.filter((column) => hasKeys || column !== ORDERING_KEY)}
        open={linkToJob}
        empty={
          name || state || parentName
            ? 'No job matches.'
            : 'There is no job. Programs define them with holdfast.defineJob(…).'
        }
      />
    </>
  );
}

function Names({ only }: { readonly only: string }): JSX.Element {
  const names = survey.value?.database?.names.filter(({ name }) => name === (only || name));
  return (
    <ul class="plain links">
      {names?.map(({ name, counts, workers }) => (
        <li key={name}>
          <a href={linkTo('jobs', '', { name })}>{name}</a>:{' '}
          {describeCounts(counts) || 'nothing to do'}; workers: {workers}
        </li>
      ))}
    </ul>
  );
}

function Filter({ query }: { readonly query: Query }): JSX.Element {
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const fields = new FormData(event.target as HTMLFormElement);
    const field = (key: string): string => String(fields.get(key));
    const [name, id, state] = [field('name'), field('id'), field('state')];
    const filter = { ...query, name, state, orderingKey: field('orderingKey') };
    location.hash = id ? linkToJob({ name, id }) : linkTo('jobs', '', filter);
  };
  return (
    <form class="tools" onSubmit={submit}>
      <input name="name" aria-label="name" placeholder="name" defaultValue={query.name ?? ''} />
      <input name="id" aria-label="id" placeholder="id, with its name" />
      <input
        name="orderingKey"
        aria-label="ordering key"
        placeholder="ordering key"
        defaultValue={query.orderingKey ?? ''}
      />
      <select name="state" aria-label="state">
        <option value="">any state</option>
        {JOB_STATES.map((state) => (
          <option key={state} selected={state === query.state}>
            {state}
          </option>
        ))}
      </select>
      <button type="submit">Find</button>
    </form>
  );
}

function RepairAll({ query }: { readonly query: Query }): JSX.Element {
  const [outcome, start] = useAction();
  return (
    <div class="tools">
      <ActionButton label="Retry all failed" action="retry-failed" query={query} start={start} />
      <ActionButton
        label="Cancel all failed"
        action="cancel-failed"
        query={query}
        start={start}
        warning="Their work stays undone. To undo this, you must retry each of them."
      />
      <output>{outcome}</output>
    </div>
  );
}

function JobPage({ name, id }: JobId): JSX.Element {
  const polled = usePolling((stop) => read('job', { name, id }, stop), [actionCount.value]);
  const { answer: job } = polled;
  return (
    <>
      <h1>
        {id} <small>{name}</small>
      </h1>
      <ReadError of={polled} />
      {job && (
        <>
          <Facts row={job} columns={FACTS} />
          <Advice text={adviseOnJob(job)} />
          <IfAllowed kind="job" name={name}>
            <Repair job={job} />
            <HiddenData
              label="payload, checkpoint and error"
              read={() => read('job-data', { name, id })}
              columns={DATA}
            />
          </IfAllowed>
        </>
      )}
    </>
  );
}

function Repair({ job }: { readonly job: JobReport }): JSX.Element {
  const { name, id, state, attempts } = job;
  const [outcome, start] = useAction();
  const isOpen = state !== 'completed' && state !== 'skipped';
  const repeats = job.isAtMostOnce && attempts > 0 && state !== 'waiting' && state !== 'delayed';
  return (
    <div class="tools">
      {isOpen && !isWaitingForKey(job) && (
        <ActionButton
          // A confirmation for one attempt must not stay open for the next one.
          key={`${state} ${attempts}`}
          label={labelRetry(job)}
          action={state === 'running' ? 'restart-job' : 'retry-job'}
          query={{ name, id, force: String(repeats) }}
          warning={
            repeats
              ? 'This job has atMostOnce, and has begun. Its work may happen twice.'
              : warnBeforeRetry(job)
          }
          start={start}
        />
      )}
      {isOpen && state !== 'cancelled' && (
        <ActionButton
          key={`cancel ${state}`}
          label="Cancel the job"
          action="cancel-job"
          query={{ name, id }}
          warning={warnBeforeCancel(job)}
          start={start}
        />
      )}
      <output>{outcome}</output>
    </div>
  );
}

function labelRetry({ state }: JobReport): string {
  if (state === 'running') return 'Restart from the checkpoint';
  return state === 'delayed' ? 'Run now' : 'Retry now';
}

function warnBeforeRetry(job: JobReport): string | undefined {
  const { state, orderingKey, holdsKey } = job;
  if (mayRunOutOfOrder(job)) return OUT_OF_ORDER;
  if (state !== 'delayed') return undefined;
  const turn =
    orderingKey === undefined || holdsKey ? '' : ' The job still has to wait for its ordering key.';
  return `This skips the rest of the job's delay, and you can't undo it.${turn}`;
}

/** A cancellation only needs a confirmation if a retry can't fully undo it. */
function warnBeforeCancel({ state, orderingKey, holdsKey }: JobReport): string | undefined {
  if (state === 'in-doubt' && holdsKey)
    return "Later jobs with this ordering key will run, even though this job's effect is still in doubt.";
  const overtaking =
    orderingKey && state !== 'failed'
      ? 'Later jobs with this ordering key will run without waiting for this one. '
      : '';
  const delay =
    state === 'delayed'
      ? "If you retry the job later, it's due immediately, not at its original time."
      : '';
  return (overtaking + delay).trim() || undefined;
}
