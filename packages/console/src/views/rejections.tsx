/** The page of the writes that guards have refused. */
import type { JSX } from 'preact';
import type { RejectedWrite } from '../../../holdfast/src/operator/console/protocol.ts';
import { Ago, type Column, Table } from '../parts.tsx';
import { survey } from '../survey.ts';

const COLUMNS: readonly Column<RejectedWrite>[] = [
  { title: 'resource', cell: ({ resource }) => <b>{resource}</b> },
  {
    title: 'rejected holder',
    cell: ({ holder }) => <span class="rejected">{holder ?? 'not known'}</span>,
  },
  { title: 'newer holder', cell: ({ newerHolder }) => newerHolder ?? 'not known' },
  {
    title: 'tokens',
    cell: ({ token, mark }) => (
      <code>
        {token} {mark && `${token < mark ? '<' : 'against'} ${mark}`}
      </code>
    ),
    width: '19rem',
    isWide: true,
  },
  { title: 'guard', cell: ({ guard }) => guard, width: '5rem', isWide: true },
  { title: 'times', cell: ({ times }) => times.toLocaleString(), width: '4rem', isWide: true },
  { title: 'ago', cell: ({ lastMs }) => <Ago ms={lastMs} />, width: '4rem' },
];

export function Rejections(): JSX.Element {
  return (
    <>
      <p>
        In the last day, these holders still acted after they had lost their lock. A guard rejected
        them.
      </p>
      <Table
        columns={COLUMNS}
        rows={survey.value?.rejections ?? []}
        id={(rejection) => JSON.stringify(rejection)}
        empty={
          survey.value
            ? 'No rejection is known. Guards report them when they are opened with { locks }.'
            : 'Reading …'
        }
      />
    </>
  );
}
