/** The page that lists the stale writes that guards rejected. */
import type { JSX } from 'preact';
import type { RejectedWrite } from '../../../holdfast/src/operator/console/protocol.ts';
import { type Column, Moment, Table } from '../parts.tsx';
import { survey } from '../survey.ts';
import { explainEmpty, UnrecordedRejections } from './caveats.tsx';

const COLUMNS: readonly Column<RejectedWrite>[] = [
  { title: 'Resource', cell: ({ resource }) => <b>{resource}</b> },
  {
    title: 'Rejected holder',
    cell: ({ holder }) => <span class="rejected">{holder ?? 'unknown'}</span>,
  },
  { title: 'Newer holder', cell: ({ newerHolder }) => newerHolder ?? 'unknown' },
  {
    title: 'Tokens',
    cell: ({ token, mark }) =>
      token === 0 ? (
        <span class="faint">none (a transaction lock)</span>
      ) : (
        <code>
          {token} {mark && `${token < mark ? '<' : 'vs.'} ${mark}`}
        </code>
      ),
    width: '2fr',
    isWide: true,
  },
  { title: 'Guard', cell: ({ guard }) => guard, width: '5rem', isWide: true },
  { title: 'Times', cell: ({ times }) => times.toLocaleString(), width: '4rem', isWide: true },
  { title: 'When', cell: ({ lastMs }) => <Moment ms={lastMs} />, width: '6rem' },
];

export function Rejections(): JSX.Element {
  const { rejections = [], rejected = 0 } = survey.value ?? {};
  const older = rejections.reduce((rest, { times }) => rest - times, rejected);
  return (
    <>
      <h1>Rejected writes</h1>
      <p class="faint" hidden={rejections.length === 0}>
        In the last 24 hours, these processes tried to write after losing their lock. A guard
        rejected those writes, so your data is safe.
      </p>
      <Table
        wraps
        columns={COLUMNS}
        rows={rejections}
        id={(rejection) => JSON.stringify(rejection)}
        empty={
          explainEmpty('rejected writes') ??
          'No rejected writes were recorded in the last 24 hours.'
        }
      />
      {older > 0 && (
        <p class="notice">Older rejected writes that aren't shown: {older.toLocaleString()}.</p>
      )}
      <UnrecordedRejections />
    </>
  );
}
