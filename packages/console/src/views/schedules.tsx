import type { ComponentChildren, JSX } from 'preact';
import {
  describeAttempts,
  type ScheduleStatus,
  statusOf,
} from '../../../holdfast/src/client/schedule/records.ts';
import type { TickReport } from '../../../holdfast/src/client/schedule/state.ts';
import { type Action, SCHEDULES_MAX } from '../../../holdfast/src/http/console-protocol.ts';
import { IfAllowed, useAction } from '../actions.tsx';
import { act, actionCount, namespace, read } from '../api.ts';
import { formatDuration, now } from '../clock.ts';
import { linkTo, route } from '../navigation.ts';
import { asKey, type Column, Command, holdfast, Table } from '../parts.tsx';
import { usePolling } from '../polling.ts';

const HISTORY_MAX = 100;

/** `recent` has a `+` or a `-` for each of the last attempts. */
type Row = ScheduleStatus & { readonly recent: string };

export function Schedules(): JSX.Element {
  const { subject } = route.value;
  const { answer, error } = usePolling(
    (signal) => read('schedules', {}, signal),
    [actionCount.value],
  );
  const rows =
    answer?.schedules.map((schedule) => ({
      ...statusOf(schedule, Date.now()),
      recent: schedule.state.recent ?? '',
    })) ?? [];
  const row = rows.find(({ name }) => name === subject);
  return (
    <>
      {error && <p role="alert">The schedules cannot be read: {error.message}</p>}
      {answer && rows.length > 0 && <Processes holders={answer.processes} />}
      {answer?.hasMore && <p class="notice">Only the first {SCHEDULES_MAX} schedules are shown.</p>}
      {subject === '' ? (
        <Table
          columns={COLUMNS}
          rows={rows}
          id={({ name }) => name}
          open={({ name }) => linkTo('schedules', name)}
          empty={answer ? <NoSchedules /> : 'Reading …'}
        />
      ) : (
        <SchedulePage name={subject} row={row} />
      )}
      <Command text={subject === '' ? cron('ls') : cron('history', ...asKey(subject))} />
    </>
  );
}

function cron(verb: string, ...words: readonly string[]): string {
  const options = namespace.value ? ['--namespace', namespace.value] : [];
  return holdfast(`cron ${verb}`, ...options, ...words);
}

/** Any client with write permission may have written the reports, so their content is not trusted. */
async function readTicks(name: string, limit: number, stop: AbortSignal): Promise<TickReport[]> {
  const query = { name, limit: String(limit) };
  const reports = (await read('ticks', query, stop)) as readonly TickReport[];
  return reports.filter(
    (report) => Number.isFinite(report?.atMs) && typeof report.state === 'string',
  );
}

function attemptsCell({ recent }: Row): ComponentChildren {
  const failures = recent.replaceAll('+', '').length;
  if (failures > 0)
    return (
      <b class="refused">
        {failures} of {recent.length} failed
      </b>
    );
  return recent && <span class="done">{recent.length} done</span>;
}

/** Without a process nothing runs, which looks the same as "nothing is due" in the list. */
function Processes({ holders }: { readonly holders: readonly string[] }): JSX.Element {
  if (holders.length === 0) {
    return <p role="alert">No process with schedules is alive, so no tick runs.</p>;
  }
  return <p class="faint">Processes with schedules: {holders.join(', ')}</p>;
}

function NoSchedules(): JSX.Element {
  return (
    <>
      There is no schedule in this namespace. Programs make them with <code>hf.schedule(…)</code>.
    </>
  );
}

const COLUMNS: readonly Column<Row>[] = [
  { title: 'name', cell: ({ name }) => <b>{name}</b>, width: 'minmax(5rem, 2fr)' },
  { title: 'state', cell: ({ state }) => <State of={state} />, width: '5rem' },
  { title: 'next tick', cell: (row) => <NextTick of={row} />, width: '5.5rem' },
  { title: 'last attempts', cell: attemptsCell, width: '8rem' },
  {
    title: 'last success',
    cell: ({ lastDone }) => lastDone && <Moment ms={lastDone.getTime()} />,
    width: '8rem',
    isWide: true,
  },
  {
    title: 'expression',
    cell: ({ cron, timeZone }) => <code>{`${cron} (${timeZone})`}</code>,
    width: 'minmax(8rem, 2fr)',
    isWide: true,
  },
];

const GOOD = ['done', 'running'];
const BAD = ['late', 'failed'];

function State({ of }: { readonly of: string }): JSX.Element {
  return <span class={GOOD.includes(of) ? 'done' : BAD.includes(of) ? 'refused' : ''}>{of}</span>;
}

/** The next tick may have started since the state was read. */
function NextTick({ of: { next, state } }: { readonly of: ScheduleStatus }): JSX.Element {
  const isDue = next !== undefined && next.getTime() <= now.value && state !== 'late';
  return isDue ? <span>now</span> : <Moment ms={next?.getTime()} />;
}

/** `in 3 h`, `5 min ago`. */
function Moment({ ms }: { readonly ms: number | undefined }): JSX.Element {
  if (ms === undefined) return <span class="faint">never</span>;
  const inMs = ms - now.value;
  const text = inMs > 0 ? `in ${formatDuration(inMs)}` : `${formatDuration(-inMs)} ago`;
  return <time title={new Date(ms).toLocaleString()}>{text}</time>;
}

/** A report, or a tick that runs now, or waits for a process or a retry. */
type HistoryRow = Omit<TickReport, 'state'> & { readonly state: TickReport['state'] | 'open' };

function withOpenTicks(
  reports: readonly TickReport[],
  open: readonly Date[],
): readonly HistoryRow[] {
  const ended = new Set(reports.map(({ atMs }) => atMs));
  const others = open.map(Number).filter((atMs) => !ended.has(atMs));
  return [...others.map((atMs) => ({ atMs, state: 'open' as const })), ...reports];
}

const HISTORY: readonly Column<HistoryRow>[] = [
  { title: 'tick', cell: tickCell, width: 'minmax(9.5rem, 1fr)' },
  { title: 'result', cell: ({ state }) => <State of={state} />, width: '4.5rem' },
  { title: 'took', cell: durationCell, width: '4rem', isWide: true },
  { title: 'by', cell: ({ by }) => by, width: 'minmax(8rem, 1fr)', isWide: true },
  { title: 'notes', cell: notesCell, width: 'minmax(4rem, 2fr)' },
];

const SHORT_TIME = new Intl.DateTimeFormat(undefined, {
  month: 'short',
  day: 'numeric',
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  hourCycle: 'h23',
});

function tickCell({ atMs, untilMs }: HistoryRow): ComponentChildren {
  const title = [atMs, untilMs].flatMap((ms) => (ms ? new Date(ms).toLocaleString() : []));
  const times = [atMs, untilMs].flatMap((ms) => (ms ? SHORT_TIME.format(ms) : []));
  return <time title={title.join(' to ')}>{times.join(' to ')}</time>;
}

function durationCell({ startedMs, endedMs }: HistoryRow): ComponentChildren {
  if (startedMs === undefined || endedMs === undefined) return undefined;
  const tookMs = endedMs - startedMs;
  return tookMs < 1_000 ? `${tookMs} ms` : formatDuration(tookMs);
}

function notesCell(row: HistoryRow): ComponentChildren {
  const text = describeAttempts(row);
  return <span title={text}>{text}</span>;
}

function SchedulePage(props: {
  readonly name: string;
  readonly row: ScheduleStatus | undefined;
}): JSX.Element {
  const { name, row } = props;
  const { answer, error } = usePolling(
    (signal) => readTicks(name, HISTORY_MAX, signal),
    [name, actionCount.value],
  );
  const [last] = answer ?? [];
  return (
    <>
      <h1>
        {name} <small>{row && `${row.cron} (${row.timeZone})`}</small>
      </h1>
      {row && (
        <p>
          <State of={row.state} />, next tick <NextTick of={row} />, last success{' '}
          <Moment ms={row.lastDone?.getTime()} />
        </p>
      )}
      {row && (
        <IfAllowed kind="schedule" name={name}>
          <Control name={name} isPaused={row.state === 'paused'} />
        </IfAllowed>
      )}
      {error && <p role="alert">{error.message}</p>}
      {last?.state === 'failed' && <p role="alert">The last tick failed: {last.why}</p>}
      <Table
        columns={HISTORY}
        rows={withOpenTicks(answer ?? [], row?.open ?? [])}
        id={({ atMs, untilMs }) => `${atMs} ${untilMs ?? ''}`}
        empty={answer ? 'No tick was due yet.' : 'Reading …'}
      />
    </>
  );
}

function Control(props: { readonly name: string; readonly isPaused: boolean }): JSX.Element {
  const { name, isPaused } = props;
  const [outcome, report] = useAction();
  const change = (done: string, action: Action): Promise<void> =>
    report(async () => {
      await act(action, { name });
      return done;
    });
  const backfill = (event: SubmitEvent): Promise<void> => {
    event.preventDefault();
    const fields = new FormData(event.target as HTMLFormElement);
    const dateOf = (field: string): string => new Date(String(fields.get(field))).toISOString();
    return report(async () => {
      const period = { from: dateOf('from'), until: dateOf('until') };
      const count = await act('backfill', { name, ...period });
      return count === 0 ? 'No tick of this time is missing.' : `Ticks that are due now: ${count}.`;
    });
  };
  return (
    <section class="tools">
      <button type="button" onClick={() => void change('A tick is due now.', 'run')}>
        Run now
      </button>
      {isPaused ? (
        <button type="button" onClick={() => void change('It goes on.', 'resume')}>
          Resume
        </button>
      ) : (
        <button type="button" onClick={() => void change('It is paused.', 'pause')}>
          Pause
        </button>
      )}
      <form
        class="tools"
        title="Runs the ticks of this time that never started"
        onSubmit={(event) => void backfill(event)}
      >
        <label>
          From <input name="from" type="datetime-local" required />
        </label>
        <label>
          until <input name="until" type="datetime-local" required />
        </label>
        <button type="submit">Back-fill</button>
      </form>
      <output>{outcome}</output>
    </section>
  );
}
