/** The locks page: every lock, election, semaphore and group, with its holders. */
import { useSignal } from '@preact/signals';
import type { ComponentChildren, JSX } from 'preact';
import type { LockRequest, Queue } from '../../../holdfast/src/backend/contract.ts';
import {
  displayName,
  KINDS,
  kindOf,
  requesterName,
} from '../../../holdfast/src/client/report/describe-queue.ts';
import { linkTo } from '../navigation.ts';
import { type Column, HeldFor, LockRequestTtl, Search, Table } from '../parts.tsx';
import { survey, surveyedMs } from '../survey.ts';

export function Locks(): JSX.Element {
  const sought = useSignal('');
  const kind = useSignal('');
  const words = sought.value.toLowerCase();
  const all = survey.value?.queues;
  const queues = (all ?? [])
    .filter((queue) => kind.value === '' || kindOf(queue) === kind.value)
    .filter((queue) => matches(queue, words));
  return (
    <>
      <section class="tools">
        <Search
          label="find a lock by its name or holder"
          hint="name or holder"
          onSearch={(words) => {
            sought.value = words;
          }}
        />
        <select
          aria-label="kind"
          onChange={({ currentTarget }) => {
            kind.value = currentTarget.value;
          }}
        >
          <option value="">every kind</option>
          {KINDS.map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <span class="faint">{queues.length.toLocaleString()} shown</span>
      </section>
      <Table
        columns={COLUMNS}
        rows={queues}
        id={({ name }) => name}
        open={({ name }) => linkTo('queue', name)}
        empty={all ? <NoMatch name={sought.value} /> : 'Reading …'}
      />
    </>
  );
}

/** A lock that is free, or beyond the end of the list, has a page, too. */
function NoMatch({ name }: { readonly name: string }): JSX.Element {
  return <p>No lock matches. {name && <a href={linkTo('queue', name)}>Open "{name}"</a>}</p>;
}

function matches({ name, holders }: Queue, words: string): boolean {
  if (words === '' || name.toLowerCase().includes(words)) return true;
  return holders.some((lockRequest) => requesterName(lockRequest).toLowerCase().includes(words));
}

const COLUMNS: readonly Column<Queue>[] = [
  { title: 'name', cell: nameCell, width: 'minmax(5rem, 2fr)' },
  { title: 'kind', cell: kindOf, width: '8.5rem', isWide: true },
  { title: 'held by', cell: holdersCell, width: 'minmax(5rem, 2fr)' },
  {
    title: 'token',
    cell: ({ holders: [first] }) => first && <TokenText lockRequest={first} />,
    width: '9rem',
    isWide: true,
  },
  {
    title: 'lease',
    cell: ({ name, holders: [first] }) =>
      first && <LockRequestTtl name={name} lockRequest={first} />,
    width: '7rem',
    isWide: true,
  },
  {
    title: 'held for',
    cell: ({ holders: [first] }) =>
      first && <HeldFor lockRequest={first} atMs={surveyedMs.value} />,
    width: '5rem',
  },
  {
    title: 'waiting',
    cell: ({ waiters }) => waiters.length || <span class="faint">–</span>,
    width: '4rem',
  },
];

/** The badge comes first, because a long name is cut off at its end. */
function nameCell({ name }: Queue): ComponentChildren {
  return (
    <>
      {survey.value?.deadlocked.includes(name) && <span class="deadlocked">deadlock</span>}
      <b>{displayName(name)}</b>
    </>
  );
}

function holdersCell({ holders }: Queue): ComponentChildren {
  const [first, ...others] = holders;
  if (!first) return <span class="faint">none</span>;
  return others.length === 0
    ? requesterName(first)
    : `${requesterName(first)} and ${others.length} more`;
}

export function TokenText({ lockRequest }: { readonly lockRequest: LockRequest }): JSX.Element {
  if (lockRequest.token === 0) return <code title="a transaction needs no token">-</code>;
  return (
    <code title="guards reject every lower token once this one has been used">
      {lockRequest.token}
    </code>
  );
}
