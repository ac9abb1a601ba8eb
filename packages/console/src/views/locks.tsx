/** The locks page, which lists every lock, election, semaphore, and group with its holders. */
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
import { type Column, HeldFor, HolderTtl, Search, Table } from '../parts.tsx';
import { failure, survey, surveyedMs } from '../survey.ts';
import { Tokens } from '../tokens.tsx';
import { explainEmpty, UncountedWaiters, UnlistedLocks } from './caveats.tsx';
import { LocksHeading } from './headings.tsx';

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
      <LocksHeading />
      <UnlistedLocks />
      <section class="tools">
        <Search
          label="Find a lock by name or holder"
          onSearch={(words) => {
            sought.value = words;
          }}
        />
        <select
          aria-label="Kind"
          onChange={({ currentTarget }) => {
            kind.value = currentTarget.value;
          }}
        >
          <option value="">All kinds</option>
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
        empty={all || failure.value ? <NoMatch name={sought.value} /> : 'Loading…'}
      />
      <UncountedWaiters />
    </>
  );
}

/**
 * Offers a link to the lock that the user searched for, because a lock has a page even if it's free
 * or the list was cut short.
 */
function NoMatch({ name }: { readonly name: string }): JSX.Element {
  const usual = survey.value?.unlisted.length
    ? 'None of the listed locks match.'
    : 'No matching locks are held right now.';
  return (
    <>
      {explainEmpty('locks') ?? usual} {name && <a href={linkTo('queue', name)}>Open "{name}"</a>}
    </>
  );
}

function matches({ name, holders }: Queue, words: string): boolean {
  if (words === '' || name.toLowerCase().includes(words)) return true;
  return holders.some((lockRequest) => requesterName(lockRequest).toLowerCase().includes(words));
}

const COLUMNS: readonly Column<Queue>[] = [
  { title: 'Name', cell: nameCell, width: 'minmax(5rem, 2fr)' },
  { title: 'Kind', cell: kindOf, width: '8.5rem', isWide: true },
  { title: 'Held by', cell: holdersCell, width: 'minmax(5rem, 2fr)' },
  {
    title: 'Token',
    cell: ({ holders: [first] }) => first && <TokenText lockRequest={first} />,
    width: '9rem',
    isWide: true,
  },
  {
    title: 'Lease',
    cell: leaseCell,
    width: '7rem',
    isWide: true,
  },
  {
    title: 'Held for',
    cell: ({ holders: [first] }) =>
      first && <HeldFor lockRequest={first} atMs={surveyedMs.value} />,
    width: '5rem',
  },
  {
    title: 'Waiting',
    cell: ({ waiters }) => waiters.length || <span class="faint">–</span>,
    width: '4rem',
  },
];

/** Puts the Deadlock badge before the name, so that truncating a long name can't hide it. */
function nameCell({ name }: Queue): ComponentChildren {
  return (
    <>
      {survey.value?.deadlocked.includes(name) && (
        <span class="badge bad deadlocked">Deadlock</span>
      )}
      <b>{displayName(name)}</b>
    </>
  );
}

function leaseCell({ name, holders: [first] }: Queue): ComponentChildren {
  if (first?.token === 0)
    return (
      <span class="faint" title="A transaction holds this lock, so it has no lease">
        transaction
      </span>
    );
  return first && <HolderTtl key={first.session} name={name} lockRequest={first} />;
}

function holdersCell({ holders }: Queue): ComponentChildren {
  const [first, ...others] = holders;
  if (!first) return <span class="faint">none</span>;
  return others.length === 0
    ? requesterName(first)
    : `${requesterName(first)} and ${others.length} more`;
}

export function TokenText(props: {
  readonly lockRequest: LockRequest;
  readonly shared?: number | undefined;
}): JSX.Element {
  const { lockRequest, shared } = props;
  if (lockRequest.token === 0)
    return <code title="A transaction lock doesn't need a fencing token">-</code>;
  return (
    <code title="Once a guard has seen this fencing token, it rejects all lower ones">
      <Tokens text={lockRequest.token} shared={shared} />
    </code>
  );
}
