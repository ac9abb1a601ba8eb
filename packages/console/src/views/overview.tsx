/** The first screen: what needs attention, then totals and the locks that stand out. */
import type { JSX } from 'preact';
import { displayName } from '../../../holdfast/src/client/report/describe-queue.ts';
import type { JobsOverview } from '../../../holdfast/src/model/jobs.ts';
import type { Reads } from '../../../holdfast/src/operator/console/protocol.ts';
import type { Contention, Lasting } from '../../../holdfast/src/operator/diagnosis/findings.ts';
import { about, isServer, namespace } from '../api.ts';
import { formatDuration } from '../clock.ts';
import { linkTo } from '../navigation.ts';
import { Ago, Command, holdfast } from '../parts.tsx';
import type { Page, Query } from '../route.ts';
import { failure, isLive, survey, surveyedMs } from '../survey.ts';
import { TroubleCard } from './troubles.tsx';

const UNKNOWN = 'The state is not fully known';

export function Overview(): JSX.Element {
  if (!survey.value) return <h1>{failure.value ? UNKNOWN : 'Reading …'}</h1>;
  const { troubles, gaps, backend, database } = survey.value;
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
      <p class="faint">
        {describeStores(survey.value)} {describeScope()} Read <Ago ms={surveyedMs.value} /> ago.
      </p>
      {database && <JobTotals {...database} />}
      {backend && <LockTotals {...survey.value} />}
    </>
  );
}

function JobTotals({ names, otherNamespaces }: JobsOverview): JSX.Element {
  return (
    <>
      {otherNamespaces.length > 0 && (
        <p class="notice">
          Other namespaces have unfinished work, which this console does not show:{' '}
          {otherNamespaces.map((one) => `"${one}"`).join(', ')}.
        </p>
      )}
      <section class="stats">
        {(['delayed', 'waiting', 'running', 'in-doubt', 'failed'] as const).map((state) => (
          <Stat
            key={state}
            name={`jobs ${state}`}
            value={names.reduce((sum, { counts }) => sum + (counts[state] ?? 0), 0)}
            page="jobs"
            query={{ state }}
          />
        ))}
      </section>
    </>
  );
}

function LockTotals({
  held,
  waiting,
  schedules,
  rejections,
  waits,
  holds,
  contention,
}: Reads['overview']): JSX.Element {
  return (
    <>
      <section class="stats">
        <Stat name="held" value={held} page="locks" />
        <Stat name="waiting" value={waiting} page="locks" />
        <Stat
          name={schedules === 1 ? 'schedule' : 'schedules'}
          value={schedules}
          page="schedules"
        />
        <Stat
          name="rejected, last day"
          value={rejections.reduce((sum, { times }) => sum + times, 0)}
          page="rejections"
        />
      </section>
      {held + waiting + contention.length === 0 ? (
        <FirstSteps />
      ) : (
        <div class="cards">
          <Ranking title="Longest waits" rows={waits} describe={describeLasting} />
          <Ranking title="Longest holds" rows={holds} describe={describeLasting} />
          <Ranking title="Most contended" rows={contention} describe={describeContention} />
        </div>
      )}
    </>
  );
}

function describeStores({ backend, database }: Reads['overview']): string {
  return `Locks: ${backend ?? 'none read'}. Jobs and effects: ${database?.store ?? 'none read'}.`;
}

function describeScope(): string {
  const clients = namespace.value
    ? `with exactly the namespace "${namespace.value}"`
    : 'without a namespace';
  const others = isServer.value
    ? ' For others, enter theirs at the top.'
    : about.value?.isCommand
      ? ' For others, pass --namespace.'
      : '';
  return `Jobs, schedules, hot locks and rejected writes are those of clients ${clients}.${others}`;
}

function describeLasting({ holder, ms }: Lasting): string {
  return `${formatDuration(ms)}, ${holder}`;
}

function describeContention({ grantsPerSecond, meanWaitMs }: Contention): string {
  return `${grantsPerSecond.toFixed(1)} waits a second, of ${Math.round(meanWaitMs)} ms on average`;
}

function Stat(props: {
  readonly name: string;
  readonly value: number;
  readonly page: Page;
  readonly query?: Query;
}): JSX.Element {
  return (
    <a class="stat" href={linkTo(props.page, '', props.query)}>
      <b>{props.value.toLocaleString()}</b> {props.name}
    </a>
  );
}

function Ranking<T extends Lasting | Contention>(props: {
  readonly title: string;
  readonly rows: readonly T[];
  readonly describe: (row: T) => string;
}): JSX.Element {
  return (
    <section class="card">
      <h2>{props.title}</h2>
      {props.rows.map((row) => (
        <a class="ranked" key={row.name} href={linkTo('queue', row.name)}>
          <b>{displayName(row.name)}</b> <span class="faint">{props.describe(row)}</span>
        </a>
      ))}
      {props.rows.length === 0 && <p class="faint">None at the moment.</p>}
    </section>
  );
}

function FirstSteps(): JSX.Element {
  return (
    <section class="first-steps">
      <h2>No lock is held now</h2>
      <p>Hold a lock for a minute. It appears here:</p>
      <Command text={holdfast('run', `${namespace.value}orders/42`, '--', 'sleep', '60')} />
    </section>
  );
}
