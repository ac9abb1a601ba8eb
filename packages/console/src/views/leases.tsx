/** The leases page: all leases, and one lease with its keys. */
import type { JSX } from 'preact';
import { parseSessionId } from '../../../etcd/src/backend/data/keys.ts';
import { leaseHex } from '../../../etcd/src/kv/lease.ts';
import type { LeaseId } from '../../../etcd/src/kv/transaction.ts';
import { LeaseService } from '../../../etcd/src/wire/messages/methods.ts';
import type { Queue } from '../../../holdfast/src/backend/contract.ts';
import { displayName, requesterName } from '../../../holdfast/src/client/report/describe-queue.ts';
import { linkTo, route } from '../navigation.ts';
import { type Column, EtcdctlCommand, Table, TtlBar } from '../parts.tsx';
import { usePolling } from '../polling.ts';
import { gateway } from '../session.ts';
import { survey } from '../survey.ts';
import { formatKey } from '../value.ts';
import { DetailHeading, SectionHeading } from './headings.tsx';

interface Row {
  readonly id: LeaseId;
  readonly client: string;
  readonly holders: string[];
  readonly waiters: string[];
}

const COLUMNS: readonly Column<Row>[] = [
  {
    title: 'Client',
    cell: ({ client }) => (client ? <b>{client}</b> : <span class="faint">No locks</span>),
  },
  { title: 'Lease', cell: ({ id }) => <code>{leaseHex(id)}</code>, width: '11rem', isWide: true },
  { title: 'Time left', cell: ({ id }) => <TtlBar lease={id} />, width: '7rem' },
  { title: 'Holds', cell: ({ holders }) => listLocks(holders) },
  { title: 'Waiting for', cell: ({ waiters }) => listLocks(waiters) },
];

/** The page of the lease has all names. */
function listLocks(names: readonly string[]): JSX.Element {
  return (
    <span title={names.join(', ')}>{names.length > 1 ? `${names.length} locks` : names[0]}</span>
  );
}

export function Leases(): JSX.Element {
  const { subject } = route.value;
  return subject === '' ? <AllLeases /> : <LeasePage id={subject} />;
}

function AllLeases(): JSX.Element {
  const { answer, error } = usePolling((signal) =>
    gateway.call(LeaseService.LeaseLeases, {}, signal),
  );
  const known = ownersOf(survey.value?.queues ?? []);
  const rows = (answer?.leases ?? []).map(
    ({ ID: id }): Row => known.get(id) ?? { id, client: '', holders: [], waiters: [] },
  );
  return (
    <>
      <SectionHeading />
      {error && <p role="alert">{error.message}</p>}
      <Table
        columns={COLUMNS}
        rows={rows.toSorted((a, b) => Number(known.has(b.id)) - Number(known.has(a.id)))}
        id={({ id }) => leaseHex(id)}
        open={({ id }) => linkTo('leases', leaseHex(id))}
        empty={answer ? 'There are no leases.' : 'Loading…'}
      />
    </>
  );
}

function ownersOf(queues: readonly Queue[]): Map<LeaseId, Row> {
  const owners = new Map<LeaseId, Row>();
  for (const queue of queues) {
    for (const side of ['holders', 'waiters'] as const) {
      for (const lockRequest of queue[side]) {
        const id = parseSessionId(lockRequest.session).lease;
        if (!owners.has(id))
          owners.set(id, { id, client: requesterName(lockRequest), holders: [], waiters: [] });
        owners.get(id)![side].push(displayName(queue.name));
      }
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
      <DetailHeading list="leases">Lease {id}</DetailHeading>
      {error && <p role="alert">{error.message}</p>}
      {gone ? (
        <p>This lease expired or was revoked, so its keys were deleted.</p>
      ) : (
        <TtlBar lease={lease} />
      )}
      {!gone && <h2>Attached keys</h2>}
      <ul class="plain">
        {answer?.keys.map((key) => (
          <li key={formatKey(key)}>
            <a href={linkTo('keys', formatKey(key))}>{formatKey(key)}</a>
          </li>
        ))}
      </ul>
      <EtcdctlCommand words={['lease', 'timetolive', id, '--keys']} />
    </>
  );
}
