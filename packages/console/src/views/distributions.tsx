/**
 * The distributions page: the replicas of each `locks.distribute`, and the names that they hold or
 * wait for.
 */
import { useSignal } from '@preact/signals';
import type { JSX } from 'preact';
import { listReplicas, type Replica } from '../distributions.ts';
import { type Column, Search, Table } from '../parts.tsx';
import { survey } from '../survey.ts';
import { explainEmpty } from './caveats.tsx';
import { LocksHeading } from './headings.tsx';

const NAMES_SHOWN = 8;

export function Distributions(): JSX.Element {
  const sought = useSignal('');
  const queues = survey.value?.queues;
  const matches = (name: string): boolean => name.toLowerCase().includes(sought.value);
  const replicas = listReplicas(queues ?? []).filter(
    ({ held, awaited }) => !sought.value || held.some(matches) || awaited.some(matches),
  );
  const columns: Column<Replica>[] = [
    { title: 'Distribution', cell: ({ distribution }) => <b>{distribution}</b> },
    {
      title: 'Replica',
      cell: ({ holder, isMember }) => (isMember ? holder : `${holder}, leaving`),
    },
    { title: 'Holds', cell: ({ held }) => held.length.toLocaleString(), width: '4rem' },
    { title: 'Names', cell: ({ held }) => <Names all={held.filter(matches)} />, width: '3fr' },
    {
      title: 'Waiting for',
      cell: ({ awaited }) => <Names all={awaited.filter(matches)} />,
      isWide: true,
    },
  ];
  const nothing = sought.value
    ? 'No replica holds a matching name.'
    : 'No process is running locks.distribute(…), which shares a list of names among your replicas.';
  return (
    <>
      <LocksHeading />
      <section class="tools">
        <Search
          label="Find which replica has a name"
          onSearch={(words) => {
            sought.value = words.toLowerCase();
          }}
        />
      </section>
      <Table
        wraps
        columns={columns}
        rows={replicas}
        id={({ id }) => id}
        empty={explainEmpty('locks') ?? (queues ? nothing : 'Loading…')}
      />
    </>
  );
}

function Names({ all }: { readonly all: readonly string[] }): JSX.Element {
  if (all.length === 0) return <span class="faint">–</span>;
  const rest = all.slice(NAMES_SHOWN);
  return (
    <div>
      {all.slice(0, NAMES_SHOWN).join(', ')}
      {rest.length > 0 && (
        <details>
          <summary>{rest.length.toLocaleString()} more</summary>
          {rest.join(', ')}
        </details>
      )}
    </div>
  );
}
