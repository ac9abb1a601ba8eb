/** The ghosts page: stale holders that guards have refused. */
import type { JSX } from 'preact';
import { formatTime } from '../clock.ts';
import type { Ghost } from '../ghosts.ts';
import { Ago, type Column, Command, holdfast, Table } from '../parts.tsx';
import { refusals } from '../refusals.ts';

const COLUMNS: readonly Column<Ghost>[] = [
  {
    title: 'refused',
    cell: ({ token, mark }) => (
      <b class="refused">
        {token} {mark && `< ${mark}`}
      </b>
    ),
    width: 'minmax(5rem, 1fr)',
  },
  { title: 'holder', cell: ({ holder }) => holder, width: '1fr' },
  { title: 'guard', cell: ({ guard }) => guard, width: '6rem', isWide: true },
  { title: 'resource', cell: ({ resource }) => resource, width: '1fr' },
  { title: 'times', cell: ({ times }) => times.toLocaleString(), width: '5rem', isWide: true },
  { title: 'first', cell: ({ firstMs }) => formatTime(firstMs), width: '6rem', isWide: true },
  { title: 'last', cell: ({ lastMs }) => <Ago ms={lastMs} />, width: '6rem' },
];

export function Ghosts(): JSX.Element {
  const { ghosts, error } = refusals.value;
  return (
    <>
      <p>
        A ghost is a holder that lost its lock and still acted. A guard refused it, because a newer
        holder had used a higher token. This list shows the last day.
      </p>
      {error && <p role="alert">The refusals cannot be read: {error.message}</p>}
      <Table
        columns={COLUMNS}
        rows={ghosts.toSorted((a, b) => b.lastMs - a.lastMs)}
        id={({ key }) => key}
        empty={error ? '' : <NoGhosts />}
      />
      <Command text={holdfast('get', '--prefix', '.holdfast/refused/')} />
    </>
  );
}

function NoGhosts(): JSX.Element {
  return (
    <>
      No guard has reported a refusal. Guards report them when they are opened with{' '}
      <code>{'{ hf }'}</code>. If your client has a namespace, enter it at the top as the prefix.
    </>
  );
}
