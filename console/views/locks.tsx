/** The locks page: every lock, election, semaphore and group, with its holders. */
import { useSignal } from '@preact/signals';
import type { ComponentChildren, JSX } from 'preact';
import { recordedToken } from '../../src/engine/etcd/claim.ts';
import { type Claim, claimantName, KINDS, type Line } from '../../src/engine/etcd/find-lines.ts';
import { connection, KEYS_MAX, snapshot } from '../live-claims.ts';
import { linkTo } from '../navigation.ts';
import { type Column, HeldFor, Search, Table, TtlBar } from '../parts.tsx';

export function Locks(): JSX.Element {
  const sought = useSignal('');
  const kind = useSignal('');
  const words = sought.value.toLowerCase();
  const lines = snapshot.value.lines
    .filter((line) => kind.value === '' || line.kind === kind.value)
    .filter((line) => matches(line, words))
    .toSorted((a, b) => (a.name < b.name ? -1 : 1));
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
        <span class="faint">{lines.length.toLocaleString()} shown</span>
      </section>
      <TruncationNotice />
      <LineTable
        lines={lines}
        empty={connection.value.type === 'live' ? 'No lock matches.' : 'Reading …'}
      />
    </>
  );
}

/** Says that the claims are incomplete. Every page that lists them shows it. */
export function TruncationNotice(): JSX.Element | null {
  const { scannedTo } = snapshot.value;
  if (scannedTo === undefined) return null;
  return (
    <p class="notice">
      Only the first {KEYS_MAX.toLocaleString()} keys are searched for locks. Those from{' '}
      <code>{scannedTo}</code> on are missing. Enter a prefix at the top to see them.
    </p>
  );
}

function matches({ name, holders }: Line, words: string): boolean {
  if (words === '' || name.toLowerCase().includes(words)) return true;
  return holders.some((claim) => claimantName(claim).toLowerCase().includes(words));
}

const COLUMNS: readonly Column<Line>[] = [
  { title: 'name', cell: ({ name }) => <b>{name}</b>, width: 'minmax(5rem, 2fr)' },
  { title: 'kind', cell: ({ kind }) => kind, width: '8.5rem', isWide: true },
  { title: 'held by', cell: holdersCell, width: 'minmax(5rem, 2fr)' },
  {
    title: 'token',
    cell: ({ holders: [first] }) => first && <TokenText claim={first} />,
    width: '7rem',
    isWide: true,
  },
  {
    title: 'lease',
    cell: ({ holders: [first] }) => first && <TtlBar lease={first.lease} />,
    width: '7rem',
  },
  {
    title: 'held for',
    cell: ({ holders: [first] }) => first && <HeldFor record={first.record} />,
    width: '6rem',
    isWide: true,
  },
  {
    title: 'waiting',
    cell: ({ waiters }) => waiters.length || <span class="faint">–</span>,
    width: '4rem',
  },
];

function holdersCell({ holders }: Line): ComponentChildren {
  const [first, ...others] = holders;
  if (!first) return <span class="faint">none</span>;
  return others.length === 0
    ? claimantName(first)
    : `${claimantName(first)} and ${others.length} more`;
}

export function TokenText({ claim }: { readonly claim: Claim }): JSX.Element {
  const token = recordedToken(claim.record, claim.createRevision, snapshot.value.header);
  return <code title="guards refuse every lower token once this one has been used">{token}</code>;
}

export function LineTable(props: {
  readonly lines: readonly Line[];
  readonly empty: string;
}): JSX.Element {
  return (
    <Table
      columns={COLUMNS}
      rows={props.lines}
      id={({ prefix }) => prefix}
      open={({ prefix }) => linkTo('line', prefix)}
      empty={props.empty}
    />
  );
}
