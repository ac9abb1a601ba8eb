/**
 * Implements etcd's Lock and Election primitives on any store. The server does the waiting on the
 * client's behalf.
 */

import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import type { Bytes } from 'holdfast/internal';
import { leaseHex } from '../../kv/model/lease.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type { Header, KeyValue, LeaseId, Revision } from '../../kv/model/transaction.ts';
import { weighEvents } from '../../kv/model/watch/watch.ts';
import type { ScheduledKv } from '../limits/kv-calls.ts';
import {
  type LockRequest,
  type LockRequestParams,
  leaseOf,
  linePrefix,
  requestLock,
} from './line.ts';

/**
 * Identifies one term of a leader. The key alone does not: with the same lease, a later term has
 * the same key and another create revision.
 */
export interface LeaderKey {
  readonly name: Bytes;
  readonly key: Bytes;
  readonly rev: Revision;
  readonly lease: LeaseId;
}

/** When to stop waiting; see `LockRequestParams`. */
export type Wait = Pick<LockRequestParams, 'signal' | 'abandoned' | 'withoutQuotas'>;

export function lock(
  kv: ScheduledKv,
  { name, lease }: { readonly name: Bytes; readonly lease: LeaseId },
  wait: Wait,
): Promise<LockRequest> {
  const expired = new HoldfastError('session-lost', 'mutex: session is expired');
  return requestLock(kv, { name, lease, expired, ...wait });
}

/** Deletes a lock request. Other keys are not deleted: a lock request is attached to the lease in its name. */
export async function unlock(kv: ScheduledKv, key: Bytes): Promise<Header> {
  const lease = leaseOf(key);
  if (lease === undefined) {
    throw invalidArgument('This is not a lock key. Expected <name>/<lease in hex>.');
  }
  const { header } = await kv.txn({
    compare: [{ key, target: 'lease', result: '=', value: lease }],
    success: [{ type: 'delete', key }],
  });
  return header;
}

export async function campaign(
  kv: ScheduledKv,
  request: { readonly name: Bytes; readonly lease: LeaseId; readonly value: Bytes },
  wait: Wait,
): Promise<{ readonly header: Header; readonly leader: LeaderKey }> {
  const { name, lease } = request;
  const expired = new HoldfastError(
    'lease-not-found',
    `Lease ${leaseHex(lease)} expired or was revoked while this candidate was waiting.`,
  );
  const { key, createRevision, header } = await requestLock(kv, { ...request, expired, ...wait });
  return { header, leader: { name, key, rev: createRevision, lease } };
}

export async function proclaim(kv: ScheduledKv, leader: LeaderKey, value: Bytes): Promise<Header> {
  const { succeeded, header } = await kv.txn({
    compare: [{ key: leader.key, target: 'create', result: '=', value: leader.rev }],
    success: [{ type: 'put', key: leader.key, value, ignoreLease: true }],
  });
  if (!succeeded) throw new HoldfastError('not-leader', 'election: not leader');
  return header;
}

/** Ends the term of this leader. Succeeds even if the term has already ended. */
export async function resign(kv: ScheduledKv, leader: LeaderKey): Promise<Header> {
  const { header } = await kv.txn({
    compare: [{ key: leader.key, target: 'create', result: '=', value: leader.rev }],
    success: [{ type: 'delete', key: leader.key }],
  });
  return header;
}

export async function leader(
  store: ScheduledKv,
  name: Bytes,
  signal: AbortSignal,
): Promise<{ readonly header: Header; readonly kv: KeyValue }> {
  const { kvs, header } = await oldest(store, name, signal);
  const kv = kvs[0];
  if (!kv) throw new HoldfastError('no-leader', 'election: no leader');
  return { header, kv };
}

/**
 * Yields the current leader, each of its proclamations, the next leader, and so on. Before each yield, it reports to
 * `onHeld` the bytes that it keeps in memory, because a slow client may suspend the generator for hours.
 */
export async function* observe(
  kv: ScheduledKv,
  name: Bytes,
  { signal, onHeld }: { readonly signal: AbortSignal; readonly onHeld: (bytes: number) => void },
): AsyncGenerator<{ readonly header: Header; readonly kv: KeyValue }> {
  /** Set after a compaction: the mod revision of the last leader that was yielded. */
  let knownRevision: Revision | undefined;
  for (;;) {
    const { kvs, header } = await oldest(kv, name, signal);
    const current = kvs[0];
    const firstBytes = current?.value.length ?? 0;
    onHeld(firstBytes);
    if (current && current.modRevision !== knownRevision) yield { header, kv: current };
    let lastRevision = current?.modRevision;
    knownRevision = undefined;
    const range = current ? { key: current.key } : prefixRange(linePrefix(name));
    await using watch = kv.watch({ ...range, startRevision: header.revision + 1 }, { signal });
    try {
      term: for await (const batch of watch) {
        onHeld(firstBytes + weighEvents(batch.events));
        for (const event of batch.events) {
          if (!current || event.type === 'delete') break term;
          lastRevision = event.kv.modRevision;
          yield { header: batch.header, kv: event.kv };
        }
      }
    } catch (error) {
      if (!HoldfastError.is(error, 'compacted')) throw error;
      knownRevision = lastRevision;
    }
  }
}

function oldest(
  kv: ScheduledKv,
  name: Bytes,
  signal: AbortSignal,
): ReturnType<ScheduledKv['range']> {
  return kv.range(
    { ...prefixRange(linePrefix(name)), sortTarget: 'create', sortOrder: 'ascend', limit: 1 },
    { signal },
  );
}
