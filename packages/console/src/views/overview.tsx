/** The first screen: what needs attention, then a summary of jobs and locks. */
import type { JSX } from 'preact';
import { displayName } from '../../../holdfast/src/client/report/describe-queue.ts';
import type { JobState, JobSummary, JobsOverview } from '../../../holdfast/src/model/jobs.ts';
import type { Reads } from '../../../holdfast/src/operator/console/protocol.ts';
import type { Contention, Lasting } from '../../../holdfast/src/operator/diagnosis/findings.ts';
import { about, namespace } from '../api.ts';
import { formatDuration } from '../clock.ts';
import { linkTo } from '../navigation.ts';
import { type Column, Command, holdfast, labelState, Table } from '../parts.tsx';
import type { Page, Query } from '../route.ts';
import { failure, isLive, survey } from '../survey.ts';
import {
  MissingBackend,
  MissingSchedules,
  UncountedWaiters,
  UnlistedLocks,
  UnrecordedRejections,
} from './caveats.tsx';
import { ActivityChart, useActivity } from './jobs/chart.tsx';
import { TroubleCard } from './troubles.tsx';

const UNKNOWN = "Some of the state couldn't be read";
const UNFINISHED: readonly JobState[] = ['running', 'waiting', 'delayed', 'in-doubt', 'failed'];

const TYPE_COLUMNS: readonly Column<JobSummary>[] = [
  { title: 'Job type', cell: ({ name }) => <b>{name}</b>, width: '2fr' },
  {
    title: 'Workers',
    cell: ({ workers, lacksWorker }) => <Count of={workers} isAlarming={lacksWorker} />,
  },
  ...UNFINISHED.map(
    (state): Column<JobSummary> => ({
      title: labelState(state),
      cell: ({ counts: { [state]: count = 0 } }) => (
        <Count of={count} isAlarming={isAlarming(state, count)} />
      ),
      isWide: state === 'delayed',
    }),
  ),
];

export function Overview(): JSX.Element {
  if (!survey.value) return <h1>{failure.value ? UNKNOWN : 'Loading…'}</h1>;
  const { troubles, gaps, backend, database, connected } = survey.value;
  const withoutTroubles =
    isLive.value && gaps.length === 0 ? (
      <h1 class="done">Nothing needs attention</h1>
    ) : (
      <h1>{UNKNOWN}</h1>
    );
  return (
    <>
      {troubles.length > 0 ? <h1>Needs attention</h1> : withoutTroubles}
      <div class="cards">
        {troubles.map((trouble) => (
          <TroubleCard key={trouble.first[0]!.kind} {...trouble} />
        ))}
      </div>
      {database && <JobTotals {...database} />}
      {backend && <LockTotals {...survey.value} />}
      {!connected.includes('backend') && <MissingBackend />}
    </>
  );
}

function JobTotals({ names, otherNamespaces }: JobsOverview): JSX.Element {
  return (
    <>
      <h2>Jobs</h2>
      {otherNamespaces.length > 0 && (
        <p class="notice">
          This console doesn't show the unfinished jobs and effects in other namespaces:{' '}
          {otherNamespaces.map((one) => `"${one}"`).join(', ')}.
        </p>
      )}
      <section class="stats">
        {UNFINISHED.map((state) => {
          const count = names.reduce((sum, { counts }) => sum + (counts[state] ?? 0), 0);
          return (
            <Stat
              key={state}
              name={labelState(state)}
              value={count}
              isAlarming={isAlarming(state, count)}
              page="jobs"
              query={{ state }}
            />
          );
        })}
      </section>
      <ActivityChart activity={useActivity('')} />
      {names.length > 0 && (
        <Table
          wraps
          columns={TYPE_COLUMNS}
          rows={names}
          id={({ name }) => name}
          open={({ name }) => linkTo('jobs', '', { name })}
          empty=""
        />
      )}
    </>
  );
}

function isAlarming(state: JobState, count: number): boolean {
  return count > 0 && (state === 'failed' || state === 'in-doubt');
}

function Count(props: { readonly of: number; readonly isAlarming: boolean }): JSX.Element {
  const quiet = props.of === 0 ? 'faint' : undefined;
  return <span class={props.isAlarming ? 'rejected' : quiet}>{props.of.toLocaleString()}</span>;
}

function LockTotals(overview: Reads['overview']): JSX.Element {
  const { held, waiting, schedules, rejected, waits, holds, contention, database } = overview;
  const { incomplete, unlisted } = overview;
  const lacksLocks = incomplete.includes('locks');
  const isIdle = held + waiting + contention.length + unlisted.length === 0;
  return (
    <>
      <h2>Locks and schedules</h2>
      <section class="stats">
        <Stat
          name="Locks held"
          value={held}
          isPartial={lacksLocks || unlisted.length > 0}
          page="locks"
        />
        <Stat name="Waiting for a lock" value={waiting} isPartial={lacksLocks} page="locks" />
        <Stat
          name="Schedules"
          value={schedules}
          isPartial={incomplete.includes('schedules')}
          page="schedules"
        />
        <Stat
          name="Writes rejected in 24 h"
          value={rejected}
          isPartial={incomplete.includes('rejected writes')}
          page="rejections"
        />
      </section>
      <UnlistedLocks />
      <details class="caveats">
        <summary>What these numbers leave out</summary>
        <UncountedWaiters />
        <MissingSchedules />
        <UnrecordedRejections />
      </details>
      {isIdle && !database?.names.length && <FirstSteps />}
      <div class="cards">
        <Ranking title="Longest waits" rows={waits} describe={describeLasting} />
        <Ranking title="Longest holds" rows={holds} describe={describeLasting} />
        <Ranking title="Most contended" rows={contention} describe={describeContention} />
      </div>
    </>
  );
}

function describeLasting({ holder, ms }: Lasting): string {
  return `${formatDuration(ms)} · ${holder}`;
}

function describeContention({ grantsPerSecond, meanWaitMs }: Contention): string {
  return `${grantsPerSecond.toFixed(1)} waits per second, averaging ${Math.round(meanWaitMs)} ms`;
}

function Stat(props: {
  readonly name: string;
  readonly value: number;
  readonly isAlarming?: boolean;
  /** True if the count is incomplete, so the real number may be higher. */
  readonly isPartial?: boolean;
  readonly page: Page;
  readonly query?: Query;
}): JSX.Element {
  return (
    <a
      class={props.isAlarming ? 'stat alarming' : 'stat'}
      href={linkTo(props.page, '', props.query)}
    >
      <b>{props.isPartial ? formatPartial(props.value) : props.value.toLocaleString()}</b>{' '}
      {props.name}
    </a>
  );
}

function formatPartial(count: number): string {
  return count === 0 ? 'Unknown' : `${count.toLocaleString()}+`;
}

function Ranking<T extends Lasting | Contention>(props: {
  readonly title: string;
  readonly rows: readonly T[];
  readonly describe: (row: T) => string;
}): JSX.Element | null {
  if (props.rows.length === 0) return null;
  return (
    <section class="card">
      <h3>{props.title}</h3>
      {props.rows.map((row) => (
        <a class="ranked" key={row.name} href={linkTo('queue', row.name)}>
          <b>{displayName(row.name)}</b> <span class="faint">{props.describe(row)}</span>
        </a>
      ))}
    </section>
  );
}

/**
 * Shows how to get started when no locks are held. It also mentions the namespace, because a
 * console that looks empty may be reading the wrong one.
 */
function FirstSteps(): JSX.Element {
  return (
    <section class="card first-steps">
      <h3>No locks are held right now</h3>
      <p>To see one here, hold a lock for a minute:</p>
      <Command text={holdfast('run', `${namespace.value}orders/42`, '--', 'sleep', '60')} />
      {about.value?.isCommand && !namespace.value && (
        <p class="faint">If your clients use a namespace, pass it with --namespace.</p>
      )}
    </section>
  );
}
