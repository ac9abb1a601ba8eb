/** The table of jobs that the tabs and the search results share. */
import type { ComponentChildren, JSX } from 'preact';
import type { ListedJob } from '../../../../holdfast/src/model/job-browser.ts';
import type { JobReport, ReportPage } from '../../../../holdfast/src/model/jobs.ts';
import {
  describeCause,
  describeHandler,
  describeState,
} from '../../../../holdfast/src/operator/advice.ts';
import { formatElapsed, now } from '../../clock.ts';
import { linkToJob } from '../../navigation.ts';
import { type Column, Moment, State } from '../../parts.tsx';
import type { Polled } from '../../polling.ts';
import { PagedTable } from '../records.tsx';
import { progressCell } from './progress.tsx';

const NONE = <span class="faint">–</span>;

const ORDERING_KEY: Column<ListedJob> = {
  title: 'Ordering key',
  cell: ({ orderingKey }) => orderingKey ?? NONE,
  width: '1.2fr',
  isWide: true,
};
const COLUMNS: readonly Column<ListedJob>[] = [
  { title: 'Job', cell: jobCell, width: '3fr' },
  { title: 'Type', cell: ({ name }) => name, width: '1.2fr' },
  ORDERING_KEY,
  { title: 'State', cell: stateCell, width: '6rem' },
  { title: 'Attempts', cell: ({ attempts }) => attempts || NONE, width: '4.5rem', isWide: true },
  { title: 'Duration', cell: (job) => formatAttempt(job) ?? NONE, width: '4.5rem' },
  { title: 'When', cell: whenCell, width: '7.5rem' },
];

export function JobTable(props: {
  readonly polled: Polled<ReportPage<ListedJob>>;
  readonly empty: ComponentChildren;
}): JSX.Element {
  const hasKeys = props.polled.response?.items.some((job) => job.orderingKey !== undefined);
  const columns = COLUMNS.filter((column) => hasKeys || column !== ORDERING_KEY);
  return <PagedTable {...props} columns={columns} open={linkToJob} />;
}

function jobCell(job: ListedJob): ComponentChildren {
  const note = job.waitingFor ? `waiting for job "${job.waitingFor}"` : describeCause(job);
  const handler = describeHandler(job);
  return (
    <>
      <b>{job.id}</b>
      {note && <small class="note">{note}</small>}
      {handler && <small class="note rejected">{handler}</small>}
      {job.uniqueKey && <small class="note">unique key: {job.uniqueKey}</small>}
    </>
  );
}

function stateCell(job: ListedJob): ComponentChildren {
  return (
    <>
      <State of={describeState(job)} />
      {progressCell(job)}
    </>
  );
}

function whenCell({ state, dueAtMs, startedAtMs, updatedAtMs }: ListedJob): ComponentChildren {
  if (dueAtMs === undefined) return <Moment ms={state === 'running' ? startedAtMs : updatedAtMs} />;
  return (
    <>
      due <Moment ms={dueAtMs} />
    </>
  );
}

/**
 * Formats the duration of the last attempt of a running, completed, or failed job. For other jobs,
 * we don't know when the attempt stopped.
 */
export function formatAttempt(job: JobReport): string | undefined {
  const { state, startedAtMs, updatedAtMs } = job;
  // Once `onFailure` has run, the attempt's duration is unknown, because it resets the start time.
  if (startedAtMs === undefined || job.failureHandler) return undefined;
  if (state === 'running') return formatElapsed(now.value - startedAtMs);
  if (state !== 'completed' && state !== 'failed') return undefined;
  return formatElapsed(updatedAtMs - startedAtMs);
}
