/** The list of schedules, and the page with a database schedule's history and controls. */

import type { ComponentChildren, JSX } from 'preact';
import { RUNS_MAX } from '../../../holdfast/src/operator/console/protocol.ts';
import {
  describeLastRun,
  type LockSchedule,
} from '../../../holdfast/src/operator/lock-schedules.ts';
import {
  RUN_GAVE_UP,
  type RunRow,
  type ScheduleRow,
} from '../../../holdfast/src/operator/schedule-rows.ts';
import { BulkRetryButton, IfAllowed, useAction } from '../actions.tsx';
import { act, actionCount, namespace, read } from '../api.ts';
import { formatElapsed, now } from '../clock.ts';
import { linkTo, linkToItems, linkToJob, route } from '../navigation.ts';
import { type Column, Command, describeGaps, holdfast, Moment, State, Table } from '../parts.tsx';
import { usePolling } from '../polling.ts';
import { MissingSchedules } from './caveats.tsx';
import { DetailHeading } from './headings.tsx';

export function Schedules(): JSX.Element {
  const { subject } = route.value;
  const { response, error } = usePolling(
    (signal) => read('schedules', {}, signal),
    [actionCount.value],
  );
  const isShown = ({ name }: { readonly name: string }) => name === (subject || name);
  const rows = response?.schedules.filter(isShown) ?? [];
  const lockRows = response?.lockSchedules.filter(isShown) ?? [];
  const isDetail = subject !== '' && rows.length === 1;
  return (
    <>
      {!isDetail && <h1>Schedules</h1>}
      {error && <p role="alert">Couldn't load the schedules: {error.message}</p>}
      {response?.gaps[0] && (
        <p class="notice">This list is incomplete: {describeGaps(response.gaps)}</p>
      )}
      {isDetail ? (
        <SchedulePage row={rows[0]!} />
      ) : (
        (rows.length > 0 || lockRows.length === 0) && (
          <Table
            wraps
            columns={COLUMNS}
            rows={rows}
            id={({ name }) => name}
            open={({ name }) => linkTo('schedules', name)}
            empty={
              response?.gaps.length === 0 ? (
                <NoSchedules name={subject} />
              ) : response || error ? (
                "The schedules couldn't be read."
              ) : (
                'Loading…'
              )
            }
          />
        )
      )}
      {lockRows.length > 0 && <LockSchedules rows={lockRows} />}
      <MissingSchedules />
    </>
  );
}

function LockSchedules({ rows }: { readonly rows: readonly LockSchedule[] }): JSX.Element {
  const options = namespace.value ? ['--namespace', namespace.value] : [];
  return (
    <>
      <p class="faint">
        Schedules from <code>locks.schedule</code> and <code>holdfast cron</code> only record their
        last run.
      </p>
      <Table wraps columns={LOCK_COLUMNS} rows={rows} id={({ name }) => name} empty="" />
      <Command text={holdfast('cron ls', ...options)} />
    </>
  );
}

function NoSchedules({ name }: { readonly name: string }): JSX.Element {
  return (
    <>
      {name ? `There's no schedule named "${name}"` : 'There are no schedules'} in this namespace.
      Create one with <code>holdfast.schedule(…)</code> or <code>locks.schedule(…)</code>.
    </>
  );
}

type Timing = Pick<ScheduleRow | LockSchedule, 'name' | 'state' | 'nextMs' | 'cron' | 'timeZone'>;

const TIMING: readonly Column<Timing>[] = [
  { title: 'Name', cell: ({ name }) => <b>{name}</b>, width: 'minmax(5rem, 2fr)' },
  { title: 'State', cell: ({ state }) => <State of={state} />, width: '6rem' },
  { title: 'Next run', cell: (row) => <NextRun of={row} />, width: '5.5rem' },
];
const EXPRESSION: Column<Timing> = {
  title: 'Expression',
  cell: ({ cron, timeZone }) => <code>{`${cron} (${timeZone})`}</code>,
  width: 'minmax(8rem, 2fr)',
  isWide: true,
};

const COLUMNS: readonly Column<ScheduleRow>[] = [
  ...TIMING,
  {
    title: 'Last run',
    cell: ({ latest, hasFailures }) => (hasFailures ? <b class="rejected">{latest}</b> : latest),
    width: '3fr',
  },
  {
    title: 'Last success',
    cell: ({ lastCompletedMs }) => <Moment ms={lastCompletedMs} />,
    width: '7rem',
    isWide: true,
  },
  EXPRESSION,
];

const LOCK_COLUMNS: readonly Column<LockSchedule>[] = [
  ...TIMING,
  {
    title: 'Last run',
    cell: lastRunCell,
    width: '3fr',
  },
  {
    title: 'Last success',
    cell: ({ lastCompletedMs }) => <Moment ms={lastCompletedMs} />,
    width: '7rem',
    isWide: true,
  },
  EXPRESSION,
];

function lastRunCell(row: LockSchedule): ComponentChildren {
  const { lastRun } = row;
  if (!lastRun) return <span class="faint">none yet</span>;
  const isInterrupted = lastRun.state === 'running' && row.state === 'late';
  return (
    <span title={describeLastRun(row)}>
      <State of={isInterrupted ? 'interrupted' : lastRun.state} /> on {lastRun.holder},{' '}
      <Moment ms={lastRun.endedAtMs ?? lastRun.startedAtMs} />
      {lastRun.error && <small class="note">{lastRun.error}</small>}
    </span>
  );
}

/** Shows when the next run is due, or "now" if that time has passed since the state was read. */
function NextRun({ of: { nextMs, state } }: { readonly of: Timing }): JSX.Element {
  const isDue = nextMs !== undefined && nextMs <= now.value && state !== 'late';
  return isDue ? <span>now</span> : <Moment ms={nextMs} />;
}

const HISTORY: readonly Column<RunRow>[] = [
  { title: 'Run', cell: ({ id }) => id, width: '15rem' },
  { title: 'Result', cell: ({ state }) => <State of={state} />, width: '6rem' },
  { title: 'Duration', cell: durationCell, width: '4.5rem', isWide: true },
  { title: 'Worker', cell: ({ holder }) => holder, width: 'minmax(8rem, 1fr)', isWide: true },
  {
    title: 'Notes',
    cell: ({ notes, items }) =>
      items.failed || items['in-doubt'] ? <b class="rejected">{notes}</b> : notes,
    width: 'minmax(4rem, 2fr)',
  },
];

function durationCell({ tookMs }: RunRow): ComponentChildren {
  return tookMs === undefined ? undefined : formatElapsed(tookMs);
}

function SchedulePage({ row }: { readonly row: ScheduleRow }): JSX.Element {
  const { name } = row;
  const { response, error } = usePolling(
    (signal) => read('runs', { name }, signal),
    [actionCount.value],
  );
  const open = ({ id, state }: RunRow): string =>
    (state === 'completed' ? linkToItems : linkToJob)({ name, id });
  return (
    <>
      <DetailHeading list="schedules">
        {name} <State of={row.state} />
      </DetailHeading>
      <dl class="facts">
        <dt>Expression</dt>
        <dd>{EXPRESSION.cell(row)}</dd>
        <dt>Next run</dt>
        <dd>
          <NextRun of={row} />
        </dd>
        <dt>Last success</dt>
        <dd>
          <Moment ms={row.lastCompletedMs} />
        </dd>
      </dl>
      <IfAllowed>
        <Control row={row} />
      </IfAllowed>
      {error && <p role="alert">{error.message}</p>}
      <Table
        wraps
        columns={HISTORY}
        rows={response ?? []}
        id={({ id }) => id}
        open={open}
        empty={
          response ? "This schedule hasn't run yet, or its runs have been deleted." : 'Loading…'
        }
      />
      {response?.length === RUNS_MAX && (
        <p class="faint">Only the last {RUNS_MAX} runs are shown.</p>
      )}
    </>
  );
}

function Control({
  row: { name, state, isResumable, hasGivenUp },
}: {
  readonly row: ScheduleRow;
}): JSX.Element {
  const [outcome, start] = useAction();
  const isPaused = state === 'paused';
  const toggle = async (): Promise<string> => {
    await act(isPaused ? 'resume' : 'pause', { name });
    return isPaused
      ? 'The schedule is active again.'
      : 'The schedule is paused. Jobs that earlier runs enqueued will still run.';
  };
  return (
    <section class="tools">
      {!hasGivenUp && (
        <BulkRetryButton
          key={isResumable}
          label={isResumable ? 'Resume the last run' : 'Run now'}
          action="run"
          query={{ name, extra: String(!isResumable) }}
          warning={
            isResumable
              ? undefined
              : "There's no unfinished run to resume. Running now starts an extra run from the beginning."
          }
          start={start}
        />
      )}
      <button type="button" onClick={() => void start(toggle)}>
        {isPaused ? 'Unpause' : 'Pause'}
      </button>
      {hasGivenUp && <span>{RUN_GAVE_UP}</span>}
      <output>{outcome}</output>
    </section>
  );
}
