/** The schedules of the engine and of the database, and the ticks of one schedule. */
import type { ComponentChildren, JSX } from 'preact';
import type { ScheduleRow, TickRow } from '../../../holdfast/src/operator/schedule-rows.ts';
import { ActionButton, IfAllowed, useAction } from '../actions.tsx';
import { act, actionCount, namespace, read } from '../api.ts';
import { formatDuration, now } from '../clock.ts';
import { linkTo, linkToItems, linkToJob, route } from '../navigation.ts';
import { asKey, type Column, Command, holdfast, Moment, State, Table } from '../parts.tsx';
import { usePolling } from '../polling.ts';

const HISTORY_MAX = 100;

export function Schedules(): JSX.Element {
  const { subject, query } = route.value;
  const { answer, error } = usePolling(
    (signal) => read('schedules', {}, signal),
    [actionCount.value],
  );
  const rows = (answer?.schedules ?? []).filter(
    ({ name, store }) => name === (subject || name) && store === (query?.store ?? store),
  );
  const isInEngine = rows.some(({ store }) => store === 'engine');
  return (
    <>
      {error && <p role="alert">The schedules cannot be read: {error.message}</p>}
      {answer && isInEngine && <Processes holders={answer.processes} />}
      {answer?.gaps[0] && <p class="notice">Incomplete: {answer.gaps.join('; ')}.</p>}
      {subject !== '' && rows.length === 1 ? (
        <SchedulePage key={rows[0]!.store} row={rows[0]!} />
      ) : (
        <Table
          wraps
          columns={COLUMNS}
          rows={rows}
          id={linkToSchedule}
          open={linkToSchedule}
          empty={answer ? <NoSchedules name={subject} /> : 'Reading …'}
        />
      )}
      {isInEngine && (
        <Command text={subject === '' ? cron('ls') : cron('history', ...asKey(subject))} />
      )}
    </>
  );
}

function linkToSchedule({ name, store }: ScheduleRow): string {
  return linkTo('schedules', name, { store });
}

function cron(verb: string, ...words: readonly string[]): string {
  const options = namespace.value ? ['--namespace', namespace.value] : [];
  return holdfast(`cron ${verb}`, ...options, ...words);
}

/** Without a process nothing runs, which looks the same as "nothing is due" in the list. */
function Processes({ holders }: { readonly holders: readonly string[] }): JSX.Element {
  if (holders.length === 0) {
    return (
      <p role="alert">No process with schedules in the engine is alive, so none of those runs.</p>
    );
  }
  return <p class="faint">Processes with schedules in the engine: {holders.join(', ')}</p>;
}

function NoSchedules({ name }: { readonly name: string }): JSX.Element {
  return (
    <>
      There is no schedule {name} in this namespace. Programs make them with{' '}
      <code>db.schedule(…)</code> or <code>hf.schedule(…)</code>.
    </>
  );
}

const COLUMNS: readonly Column<ScheduleRow>[] = [
  { title: 'name', cell: ({ name }) => <b>{name}</b>, width: 'minmax(5rem, 2fr)' },
  { title: 'state', cell: ({ state }) => <State of={state} />, width: '5rem' },
  { title: 'next tick', cell: (row) => <NextTick of={row} />, width: '5.5rem' },
  {
    title: 'latest',
    cell: ({ latest, hasFailures }) => (hasFailures ? <b class="refused">{latest}</b> : latest),
    width: '3fr',
  },
  {
    title: 'last success',
    cell: ({ lastDoneMs }) => <Moment ms={lastDoneMs} />,
    width: '7rem',
    isWide: true,
  },
  {
    title: 'expression',
    cell: ({ cron, timeZone }) => <code>{`${cron} (${timeZone})`}</code>,
    width: 'minmax(8rem, 2fr)',
    isWide: true,
  },
  { title: 'store', cell: ({ store }) => store, width: '5rem', isWide: true },
];

/** The next tick may have started since the state was read. */
function NextTick({ of: { nextMs, state } }: { readonly of: ScheduleRow }): JSX.Element {
  const isDue = nextMs !== undefined && nextMs <= now.value && state !== 'late';
  return isDue ? <span>now</span> : <Moment ms={nextMs} />;
}

const HISTORY: readonly Column<TickRow>[] = [
  { title: 'tick', cell: ({ id }) => id, width: '15rem' },
  { title: 'result', cell: ({ state }) => <State of={state} />, width: '5rem' },
  { title: 'took', cell: durationCell, width: '4rem', isWide: true },
  { title: 'by', cell: ({ holder }) => holder, width: 'minmax(8rem, 1fr)', isWide: true },
  {
    title: 'notes',
    cell: ({ notes, items }) =>
      items?.failed || items?.parked ? <b class="refused">{notes}</b> : notes,
    width: 'minmax(4rem, 2fr)',
  },
];

function durationCell({ tookMs }: TickRow): ComponentChildren {
  if (tookMs === undefined) return undefined;
  return tookMs < 1_000 ? `${tookMs} ms` : formatDuration(tookMs);
}

function SchedulePage({ row }: { readonly row: ScheduleRow }): JSX.Element {
  const { name, store } = row;
  const { answer, error } = usePolling(
    (signal) => read('ticks', { name, store, limit: String(HISTORY_MAX) }, signal),
    [actionCount.value],
  );
  const open = ({ id, state }: TickRow): string =>
    (state === 'done' ? linkToItems : linkToJob)({ name, id });
  return (
    <>
      <h1>
        {name} <small>{`${row.cron} (${row.timeZone})`}</small>
      </h1>
      <p>
        <State of={row.state} />, next tick <NextTick of={row} />, last success{' '}
        <Moment ms={row.lastDoneMs} />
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
        {...(store === 'database' && { open })}
        empty={answer ? 'No tick was due yet.' : 'Reading …'}
      />
    </>
  );
}

function Control({
  row: { name, store, state, isResumable },
}: {
  readonly row: ScheduleRow;
}): JSX.Element {
  const [outcome, start] = useAction();
  const isPaused = state === 'paused';
  const toggle = async (): Promise<string> => {
    await act(isPaused ? 'resume' : 'pause', { name, store });
    if (isPaused) return 'It goes on.';
    return store === 'engine'
      ? 'It is paused.'
      : 'It is paused. The jobs that its ticks have started go on.';
  };
  return (
    <section class="tools">
      <ActionButton
        key={isResumable}
        label={isResumable ? 'Run now: resume the last tick' : 'Run now'}
        action="run"
        query={{ name, store, extra: String(!isResumable) }}
        warning={
          isResumable
            ? undefined
            : 'There is no tick to resume. An extra tick does the whole work one more time.'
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
