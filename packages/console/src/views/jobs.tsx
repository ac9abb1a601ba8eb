/** The list of jobs, and the page of one job, where a person retries or cancels them. */
import type { JSX } from 'preact';
import {
  adviseOnJob,
  describeCause,
  describeCounts,
  describeState,
  JOB_STATES,
} from '../../../holdfast/src/client/survey/advice.ts';
import type { JobDetails, JobId, JobReport } from '../../../holdfast/src/model/work.ts';
import { ActionButton, IfAllowed, useAction } from '../actions.tsx';
import { actionCount, read } from '../api.ts';
import { linkTo, linkToItems, linkToJob, route } from '../navigation.ts';
import { type Column, State } from '../parts.tsx';
import { usePolling } from '../polling.ts';
import type { Query } from '../route.ts';
import { survey } from '../survey.ts';
import { Advice, Facts, HiddenData, jsonCell, PagedTable, ReadError, UPDATED } from './work.tsx';

const PROGRESS: readonly Column<JobReport>[] = [
  { title: 'state', cell: (job) => <State of={describeState(job)} />, width: '5rem' },
  { title: 'attempts', cell: ({ attempts }) => attempts, width: '4.7rem', isWide: true },
  { title: 'commits', cell: ({ commits }) => commits, width: '4.5rem', isWide: true },
  UPDATED,
];
const COLUMNS: readonly Column<JobReport>[] = [
  { title: 'id', cell: ({ id }) => <b>{id}</b>, width: '3fr' },
  { title: 'name', cell: ({ name }) => name },
  ...PROGRESS,
  { title: 'cause', cell: describeCause, width: '3fr', isWide: true },
];
const FACTS: readonly Column<JobReport>[] = [
  ...PROGRESS,
  { title: 'crashes', cell: ({ crashes }) => crashes || undefined },
  { title: 'due', cell: ({ dueAtMs }) => dueAtMs && new Date(dueAtMs).toLocaleString() },
  { title: 'holder', cell: ({ holder }) => holder },
  {
    title: 'cause',
    cell: (job) =>
      job.effect ? <a href={linkTo('effects', job.effect)}>{describeCause(job)}</a> : job.error,
  },
  {
    title: 'started by',
    cell: ({ parent }) => parent && <a href={linkToJob(parent)}>{`${parent.name} ${parent.id}`}</a>,
  },
  { title: 'items', cell: (job) => <a href={linkToItems(job)}>the jobs that it has started</a> },
];
const DATA: readonly Column<JobDetails>[] = [
  { title: 'input', cell: ({ input }) => jsonCell(input) },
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

function JobList({ query }: { readonly query: Query }): JSX.Element {
  const { name = '', state = '', parentName = '', parentId = '', after = '' } = query;
  const selection = { name, parentName, parentId };
  const polled = usePolling(
    (stop) => read('jobs', { ...selection, state, after }, stop),
    [actionCount.value],
  );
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
      <Filter query={{ ...selection, state }} />
      {(name || parentName) && (
        <IfAllowed kind="job" name={name}>
          <RepairAll query={selection} />
        </IfAllowed>
      )}
      <PagedTable
        polled={polled}
        columns={COLUMNS}
        open={linkToJob}
        empty={
          name || state || parentName
            ? 'No job matches.'
            : 'There is no job. Programs define them with db.job(…).'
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
    location.hash = id ? linkToJob({ name, id }) : linkTo('jobs', '', { ...query, name, state });
  };
  return (
    <form class="tools" onSubmit={submit}>
      <input name="name" aria-label="name" placeholder="name" defaultValue={query.name ?? ''} />
      <input name="id" aria-label="id" placeholder="id, with its name" />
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
              label="input, checkpoint and error"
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
  const isOpen = state !== 'done' && state !== 'skipped';
  const repeats = job.isAtMostOnce && attempts > 0 && state !== 'waiting';
  return (
    <div class="tools">
      {isOpen && (
        <ActionButton
          // A confirmation for one attempt must not stay open for the next one.
          key={`${state} ${attempts}`}
          label={state === 'running' ? 'Restart from the checkpoint' : 'Retry now'}
          action={state === 'running' ? 'restart-job' : 'retry-job'}
          query={{ name, id, again: String(repeats) }}
          warning={
            repeats
              ? 'This job has atMostOnce, and has begun. Its work may happen twice.'
              : undefined
          }
          start={start}
        />
      )}
      {isOpen && state !== 'cancelled' && (
        <ActionButton
          label="Cancel the job"
          action="cancel-job"
          query={{ name, id }}
          start={start}
        />
      )}
      <output>{outcome}</output>
    </div>
  );
}
