/** All schedules, and the history and controls of one in the database. */
import type { ComponentChildren, JSX } from 'preact';
import {
  describeLastRun,
  type LockSchedule,
} from '../../../holdfast/src/operator/lock-schedules.ts';
import type { RunRow, ScheduleRow } from '../../../holdfast/src/operator/schedule-rows.ts';
import { ActionButton, IfAllowed, useAction } from '../actions.tsx';
import { act, actionCount, namespace, read } from '../api.ts';
import { formatDuration, now } from '../clock.ts';
import { linkTo, linkToItems, linkToJob, route } from '../navigation.ts';
import { type Column, Command, holdfast, Moment, State, Table } from '../parts.tsx';
import { usePolling } from '../polling.ts';

const HISTORY_MAX = 100;

export function Schedules(): JSX.Element {
  const { subject } = route.value;
  const { answer, error } = usePolling(
    (signal) => read('schedules', {}, signal),
    [actionCount.value],
  );
  const isShown = ({ name }: { readonly name: string }) => name === (subject || name);
  const rows = answer?.schedules.filter(isShown) ?? [];
  const lockRows = answer?.lockSchedules.filter(isShown) ?? [];
  return (
    <>
      {error && <p role="alert">The schedules cannot be read: {error.message}</p>}
      {answer?.gaps[0] && <p class="notice">Incomplete: {answer.gaps.join('; ')}.</p>}
      {subject !== '' && rows.length === 1 ? (
        <SchedulePage row={rows[0]!} />
      ) : (
        (rows.length > 0 || lockRows.length === 0) && (
          <Table
            wraps
            columns={COLUMNS}
            rows={rows}
            id={({ name }) => name}
            open={({ name }) => linkTo('schedules', name)}
            empty={answer ? <NoSchedules name={subject} /> : 'Reading …'}
          />
        )
      )}
      {lockRows.length > 0 && <LockSchedules rows={lockRows} />}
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
      There is no schedule {name} in this namespace. Programs make them with{' '}
      <code>holdfast.schedule(…)</code> or <code>locks.schedule(…)</code>.
    </>
  );
}

type Timing = Pick<ScheduleRow | LockSchedule, 'name' | 'state' | 'nextMs' | 'cron' | 'timeZone'>;

const TIMING: readonly Column<Timing>[] = [
  { title: 'name', cell: ({ name }) => <b>{name}</b>, width: 'minmax(5rem, 2fr)' },
  { title: 'state', cell: ({ state }) => <State of={state} />, width: '5rem' },
  { title: 'next run', cell: (row) => <NextRun of={row} />, width: '5.5rem' },
];
const EXPRESSION: Column<Timing> = {
  title: 'expression',
  cell: ({ cron, timeZone }) => <code>{`${cron} (${timeZone})`}</code>,
  width: 'minmax(8rem, 2fr)',
  isWide: true,
};

const COLUMNS: readonly Column<ScheduleRow>[] = [
  ...TIMING,
  {
    title: 'latest',
    cell: ({ latest, hasFailures }) => (hasFailures ? <b class="rejected">{latest}</b> : latest),
    width: '3fr',
  },
  {
    title: 'last success',
    cell: ({ lastCompletedMs }) => <Moment ms={lastCompletedMs} />,
    width: '7rem',
    isWide: true,
  },
  EXPRESSION,
];

const LOCK_COLUMNS: readonly Column<LockSchedule>[] = [
  ...TIMING,
  {
    title: 'last run',
    cell: (row) =>
      row.lastRun?.state === 'failed' ? (
        <b class="rejected">{describeLastRun(row)}</b>
      ) : (
        describeLastRun(row)
      ),
    width: '3fr',
  },
  {
    title: 'last success',
    cell: ({ lastCompletedMs }) => <Moment ms={lastCompletedMs} />,
    width: '7rem',
    isWide: true,
  },
  EXPRESSION,
];

/** The next run may have started since the state was read. */
function NextRun({ of: { nextMs, state } }: { readonly of: Timing }): JSX.Element {
  const isDue = nextMs !== undefined && nextMs <= now.value && state !== 'late';
  return isDue ? <span>now</span> : <Moment ms={nextMs} />;
}

const HISTORY: readonly Column<RunRow>[] = [
  { title: 'run', cell: ({ id }) => id, width: '15rem' },
  { title: 'result', cell: ({ state }) => <State of={state} />, width: '5rem' },
  { title: 'took', cell: durationCell, width: '4rem', isWide: true },
  { title: 'by', cell: ({ holder }) => holder, width: 'minmax(8rem, 1fr)', isWide: true },
  {
    title: 'notes',
    cell: ({ notes, items }) =>
      items.failed || items['in-doubt'] ? <b class="rejected">{notes}</b> : notes,
    width: 'minmax(4rem, 2fr)',
  },
];

function durationCell({ tookMs }: RunRow): ComponentChildren {
  if (tookMs === undefined) return undefined;
  return tookMs < 1_000 ? `${tookMs} ms` : formatDuration(tookMs);
}

function SchedulePage({ row }: { readonly row: ScheduleRow }): JSX.Element {
  const { name } = row;
  const { answer, error } = usePolling(
    (signal) => read('runs', { name, limit: String(HISTORY_MAX) }, signal),
    [actionCount.value],
  );
  const open = ({ id, state }: RunRow): string =>
    (state === 'completed' ? linkToItems : linkToJob)({ name, id });
  return (
    <>
      <h1>
        {name} <small>{`${row.cron} (${row.timeZone})`}</small>
      </h1>
      <p>
        <State of={row.state} />, next run <NextRun of={row} />, last success{' '}
        <Moment ms={row.lastCompletedMs} />
      </p>
      <IfAllowed kind="schedule" name={name}>
        <Control row={row} />
      </IfAllowed>
      {error && <p role="alert">{error.message}</p>}
      <Table
        wraps
        columns={HISTORY}
        rows={answer ?? []}
        id={({ id }) => id}
        open={open}
        empty={answer ? 'No run was due yet.' : 'Reading …'}
      />
    </>
  );
}

function Control({
  row: { name, state, isResumable },
}: {
  readonly row: ScheduleRow;
}): JSX.Element {
  const [outcome, start] = useAction();
  const isPaused = state === 'paused';
  const toggle = async (): Promise<string> => {
    await act(isPaused ? 'resume' : 'pause', { name });
    return isPaused
      ? 'It has resumed.'
      : 'It is paused. The jobs that its runs have started go on.';
  };
  return (
    <section class="tools">
      <ActionButton
        key={isResumable}
        label={isResumable ? 'Run now: resume the last run' : 'Run now'}
        action="run"
        query={{ name, extra: String(!isResumable) }}
        warning={
          isResumable
            ? undefined
            : 'There is no run to resume. An extra run does the whole work one more time.'
        }
        start={start}
      />
      <button type="button" onClick={() => void start(toggle)}>
        {isPaused ? 'End the pause' : 'Pause'}
      </button>
      <output>{outcome}</output>
    </section>
  );
}
