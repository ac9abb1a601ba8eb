/** The page that lists the stale writes that guards rejected. */
import type { JSX } from 'preact';
import type { RejectedWrite } from '../../../holdfast/src/operator/console/protocol.ts';
import { type Column, Moment, Table } from '../parts.tsx';
import { survey } from '../survey.ts';
import { countSharedDigits } from '../token-digits.ts';
import { Tokens } from '../tokens.tsx';
import { explainEmpty, UnrecordedRejections } from './caveats.tsx';

const COLUMNS: readonly Column<RejectedWrite>[] = [
  { title: 'Resource', cell: ({ resource }) => <b>{resource}</b> },
  {
    title: 'Rejected holder',
    cell: ({ holder }) => <span class="rejected">{holder ?? 'unknown'}</span>,
  },
  { title: 'Newer holder', cell: ({ newerHolder }) => newerHolder ?? 'unknown' },
  { title: 'Tokens', cell: tokensCell, width: '2fr', isWide: true },
  { title: 'Guard', cell: ({ guard }) => guard, width: '5rem', isWide: true },
  { title: 'Times', cell: ({ times }) => times.toLocaleString(), width: '4rem', isWide: true },
  { title: 'When', cell: ({ lastMs }) => <Moment ms={lastMs} />, width: '6rem' },
];

/**
 * Puts the rejected token above the one that the resource had already seen, so their digits line
 * up.
 */
function tokensCell({ token, mark }: RejectedWrite): JSX.Element {
  if (token === 0) return <span class="faint">none (a transaction lock)</span>;
  if (!mark) return <code>{token}</code>;
  const shared = countSharedDigits([token, mark]);
  return (
    <code>
      <Tokens text={token} shared={shared} /> {token < mark ? 'older' : 'rejected'}
      <br />
      <Tokens text={mark} shared={shared} /> {token < mark ? 'newer' : 'already seen'}
    </code>
  );
}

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
