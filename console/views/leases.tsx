/** The leases page: all leases, and one lease with its keys. */
import type { JSX } from 'preact';
import { claimantName, displayName } from '../../src/client/report/describe-queue.ts';
import type { Queue } from '../../src/engine/contract.ts';
import { parseSessionId } from '../../src/engine/etcd/keys.ts';
import { leaseHex } from '../../src/kv/model/lease.ts';
import type { LeaseId } from '../../src/kv/model/transaction.ts';
import { LeaseService } from '../../src/wire/messages/methods.ts';
import { snapshot } from '../live-queues.ts';
import { linkTo, route } from '../navigation.ts';
import { type Column, Command, etcdctl, Table, TtlBar } from '../parts.tsx';
import { usePolling } from '../polling.ts';
import { gateway } from '../session.ts';
import { formatKey } from '../value.ts';

interface Row {
  readonly id: LeaseId;
  readonly client: string;
  readonly claims: readonly string[];
}

const COLUMNS: readonly Column<Row>[] = [
  { title: 'lease', cell: ({ id }) => <code>{leaseHex(id)}</code>, width: '11rem', isWide: true },
  { title: 'left', cell: ({ id }) => <TtlBar lease={id} />, width: '8rem' },
  { title: 'client', cell: ({ client }) => client, width: 'minmax(6rem, 1fr)' },
  { title: 'holds or waits for', cell: ({ claims }) => claims.join(', '), width: '2fr' },
];

export function Leases(): JSX.Element {
  const { subject } = route.value;
  return subject === '' ? <AllLeases /> : <LeasePage id={subject} />;
}

function AllLeases(): JSX.Element {
  const { answer, error } = usePolling((signal) =>
    gateway.call(LeaseService.LeaseLeases, {}, signal),
  );
  const known = ownersOf(snapshot.value.queues);
  const rows = (answer?.leases ?? []).map(({ ID: id }): Row => {
    const claims = known.get(id) ?? [];
    return { id, client: claims[0]?.client ?? '', claims: claims.map(({ name }) => name) };
  });
  return (
    <>
      {error && <p role="alert">{error.message}</p>}
      <Table
        columns={COLUMNS}
        rows={rows.toSorted((a, b) => b.claims.length - a.claims.length)}
        id={({ id }) => leaseHex(id)}
        open={({ id }) => linkTo('leases', leaseHex(id))}
        empty={answer ? 'There is no lease.' : 'Reading …'}
      />
    </>
  );
}

function ownersOf(queues: readonly Queue[]): Map<LeaseId, { client: string; name: string }[]> {
  const owners = new Map<LeaseId, { client: string; name: string }[]>();
  for (const { name, holders, waiters } of queues) {
    for (const claim of [...holders, ...waiters]) {
      const { lease } = parseSessionId(claim.session);
      const all = owners.get(lease) ?? [];
      all.push({ client: claimantName(claim), name: displayName(name) });
      owners.set(lease, all);
    }
  }
  return owners;
}

function LeasePage({ id }: { readonly id: string }): JSX.Element {
  const lease = /^[0-9a-f]{1,16}$/.test(id) ? BigInt(`0x${id}`) : 0n;
  const { answer, error } = usePolling(
    (signal) => gateway.call(LeaseService.LeaseTimeToLive, { ID: lease, keys: true }, signal),
    [id],
  );
  const gone = answer !== undefined && answer.TTL < 0;
  return (
    <>
      <h1>
        Lease <code>{id}</code>
      </h1>
      {error && <p role="alert">{error.message}</p>}
      {gone ? <p>This lease has ended, and its keys are deleted.</p> : <TtlBar lease={lease} />}
      <h2>Attached keys</h2>
      <ul class="plain">
        {answer?.keys.map((key) => (
          <li key={formatKey(key)}>
            <a href={linkTo('keys', formatKey(key))}>{formatKey(key)}</a>
          </li>
        ))}
      </ul>
      <Command text={etcdctl('lease', 'timetolive', id, '--keys')} />
    </>
  );
}
