/** The list of open effects, and the page for one effect. */
import type { JSX } from 'preact';
import type { EffectReport } from '../../../holdfast/src/model/jobs.ts';
import { actionCount, read } from '../api.ts';
import { formatDateTime } from '../clock.ts';
import { linkTo, linkToJob, route } from '../navigation.ts';
import { type Column, Moment, State } from '../parts.tsx';
import { FAST_POLL_MS, usePolling } from '../polling.ts';
import { DetailHeading } from './headings.tsx';
import { Facts, PagedTable, ReadError } from './records.tsx';
import { Resolution } from './resolution.tsx';

const CALLS: Column<EffectReport> = {
  title: 'Calls',
  cell: ({ calls }) => calls,
  width: '3rem',
};
const UPDATED: Column<EffectReport> = {
  title: 'Updated',
  cell: ({ updatedAtMs }) => <Moment ms={updatedAtMs} />,
  width: '6.5rem',
};
const LAST_CALL: Column<EffectReport> = {
  title: 'Last call',
  cell: ({ error, mayStillCall }) =>
    mayStillCall ? 'No response yet' : error && describeThrow(error),
  isWide: true,
};
const KEY: Column<EffectReport> = {
  title: 'Idempotency key',
  cell: ({ idempotencyKey }) => <code>{idempotencyKey}</code>,
  width: '20rem',
  isWide: true,
};
const COLUMNS: readonly Column<EffectReport>[] = [
  { title: 'Effect', cell: ({ id }) => <b>{id}</b>, width: '2fr' },
  { title: 'State', cell: ({ state }) => <State of={state} />, width: '7.5rem' },
  KEY,
  CALLS,
  LAST_CALL,
  UPDATED,
];
const FACTS: readonly Column<EffectReport>[] = [
  {
    title: 'Job',
    cell: ({ job }) =>
      job && (
        <>
          <a href={linkToJob(job)}>{job.id}</a> ({job.name}) <State of={job.state} />
        </>
      ),
  },
  KEY,
  { title: 'First call', cell: ({ firstCalledAtMs }) => formatDateTime(firstCalledAtMs) },
  CALLS,
  LAST_CALL,
  { title: 'Called by', cell: ({ holder }) => holder },
  UPDATED,
];

/** Describes an error by its name only, because its message may contain a secret. */
function describeThrow(name: string): string {
  return name === 'Error' ? 'Threw an error' : `Threw ${name}`;
}

export function Effects(): JSX.Element {
  const { subject, query: { after = '' } = {} } = route.value;
  return subject === '' ? <EffectList key={after} after={after} /> : <EffectPage id={subject} />;
}

function EffectList({ after }: { readonly after: string }): JSX.Element {
  const polled = usePolling((stop) => read('effects', { after }, stop), [actionCount.value]);
  return (
    <>
      <h1>Effects</h1>
      <p class="faint">Calls to external APIs that are in progress, in doubt, or abandoned.</p>
      <PagedTable
        polled={polled}
        columns={COLUMNS}
        open={({ id }) => linkTo('effects', id)}
        empty="There are no open effects. Completed effects aren't listed."
      />
    </>
  );
}

function EffectPage({ id }: { readonly id: string }): JSX.Element {
  const polled = usePolling(
    (stop) => read('effect', { id }, stop),
    [actionCount.value],
    FAST_POLL_MS,
  );
  const { response: effect } = polled;
  return (
    <>
      <DetailHeading list="effects">
        {id} {effect && <State of={effect.state} />}
      </DetailHeading>
      <ReadError of={polled} />
      {effect && (
        <div class="columns">
          <Resolution effect={effect} />
          <section class="card">
            <h2>Details</h2>
            <Facts row={effect} columns={FACTS} />
          </section>
        </div>
      )}
    </>
  );
}
