/**
 * A lock's queue, in the format that etcd's own primitives use: one key per lease, ordered by
 * create revision. Each lock request only waits for the one directly ahead of it.
 *
 * After waiting, a request rereads its own key and fails if its lease is gone. If the client
 * disconnects or the wait fails, we delete the request. Otherwise, its lease could stay alive and
 * acquire a lock that nobody would ever release.
 *
 * We never read values, because every waiting call would keep a copy in memory.
 */

import { HoldfastError } from 'holdfast';
import { abortError } from 'holdfast/backend';
import { type Bytes, concatBytes, EMPTY, linkAbort, text, utf8 } from 'holdfast/internal';
import type { CallOptions, Kv } from '../../kv/contract.ts';
import { leaseHex } from '../../kv/model/lease.ts';
import { prefixRange } from '../../kv/model/range.ts';
import type {
  Header,
  KeyValue,
  LeaseId,
  OperationResult,
  RangeOperation,
  Revision,
  TxnRequest,
} from '../../kv/model/transaction.ts';
import type { ScheduledKv } from '../limits/kv-calls.ts';

export interface LockRequest {
  readonly key: Bytes;
  readonly createRevision: Revision;
  readonly header: Header;
}

export interface LockRequestParams {
  readonly name: Bytes;
  readonly lease: LeaseId;
  /**
   * Replaces the value of an earlier call with this lease. If absent, that value is kept; a new lock request gets an empty
   * value.
   */
  readonly value?: Bytes | undefined;
  /** Thrown if the key of the lock request is gone after the wait. */
  readonly expired: HoldfastError;
  /** Ends the wait. */
  readonly signal: AbortSignal;
  /** Aborts if the client leaves or loses its permission. If only `signal` aborts, the lock request keeps its place. */
  readonly abandoned: AbortSignal;
  /** The store that deletes the lock request after an error. It has no quotas, because a quota may have caused the error. */
  readonly withoutQuotas: Pick<Kv, 'txn'>;
}

/** A lock request after it has joined the line. */
interface Joined {
  /** Its header has the revision at which this call wrote the key. */
  readonly lockRequest: LockRequest;
  readonly isFirst: boolean;
  /** An earlier call with the same lease may have received the lock request. */
  readonly mayBeHeld: boolean;
}

const SLASH = utf8('/');

export function linePrefix(name: Bytes): Bytes {
  return concatBytes(name, SLASH);
}

/**
 * The lease that the key of a lock request names, or undefined if it is not the key of a lock request. Unlike the primitives, this
 * accepts no suffix after the lease, because Unlock must not delete data such as `jobs/7-result`.
 */
export function leaseOf(key: Bytes): LeaseId | undefined {
  const [, hex] = /\/([0-9a-f]{1,16})$/.exec(text(key)) ?? [];
  return hex === undefined ? undefined : BigInt(`0x${hex}`);
}

/** Joins the line, waits until the lock request is first, and returns it. */
export async function requestLock(
  kv: ScheduledKv,
  request: LockRequestParams,
): Promise<LockRequest> {
  const prefix = linePrefix(request.name);
  request.signal.throwIfAborted();
  const joined = await join(kv, prefix, request);
  try {
    request.abandoned.throwIfAborted();
    if (joined.isFirst) return joined.lockRequest;
    return await waitForTurn(kv, prefix, joined.lockRequest, request);
  } catch (error) {
    const isUnavailable = request.signal.aborted && !request.abandoned.aborted;
    if (!joined.mayBeHeld && !isUnavailable)
      await deleteLockRequest(request.withoutQuotas, joined.lockRequest);
    throw error;
  }
}

async function waitForTurn(
  kv: ScheduledKv,
  prefix: Bytes,
  joined: LockRequest,
  { signal, abandoned, expired }: LockRequestParams,
): Promise<LockRequest> {
  const { key, createRevision } = joined;
  await waitUntilFirst(kv, prefix, joined, signal);
  const { kvs, header } = await kv.range({ key, keysOnly: true }, { signal });
  const own = kvs[0];
  if (own?.createRevision !== createRevision) throw expired;
  if (own.modRevision === joined.header.revision) return { ...joined, header };
  // Another call with this lease waits, too. Touch the key, so that the other call cannot delete the lock request if its
  // client leaves.
  const isOwn = { key, target: 'create', result: '=', value: createRevision } as const;
  const touch = { type: 'put', key, ignoreValue: true, ignoreLease: true } as const;
  const changed = await kv.txn({ compare: [isOwn], success: [touch] }, unlessAborted(abandoned));
  if (!changed.succeeded) throw expired;
  return { ...joined, header: changed.header };
}

/** Deletes the lock request unless another call has changed it. If this fails, the end of its lease deletes it. */
async function deleteLockRequest(kv: Pick<Kv, 'txn'>, { key, header }: LockRequest): Promise<void> {
  const untouched = { key, target: 'mod', result: '=', value: header.revision } as const;
  await kv.txn({ compare: [untouched], success: [{ type: 'delete', key }] }).catch(() => {});
}

/**
 * Creates the lock request, or takes over the one that an earlier call with the same lease created. Taking
 * over changes the key, so that the earlier call does not delete it when its client leaves. The
 * transaction is not cancelled when the client leaves: its outcome must be known for the clean-up.
 */
async function join(
  kv: ScheduledKv,
  prefix: Bytes,
  { lease, value, abandoned }: LockRequestParams,
): Promise<Joined> {
  const key = concatBytes(prefix, utf8(leaseHex(lease)));
  const owner = oldestOf(prefix);
  const put = { type: 'put', key, value: value ?? EMPTY } as const;
  const takeOver = { ...put, ignoreValue: !value, ignoreLease: true };
  const entry: TxnRequest = {
    compare: [{ key, target: 'create', result: '=', value: 0 }],
    success: [{ ...put, lease }, owner],
    failure: [{ type: 'range', key, keysOnly: true }, takeOver, owner],
  };
  const { header, succeeded, results } = await kv.txn(entry, unlessAborted(abandoned));
  const former = succeeded ? undefined : first(results[0]);
  const createRevision = former?.createRevision ?? header.revision;
  const oldest = first(results[succeeded ? 1 : 2]);
  const isFirst = !oldest || oldest.createRevision === createRevision;
  return {
    lockRequest: { key, createRevision, header },
    isFirst,
    mayBeHeld: isFirst && !succeeded,
  };
}

/** Waits until no earlier lock request is left, or until this one is deleted. */
async function waitUntilFirst(
  kv: ScheduledKv,
  prefix: Bytes,
  own: LockRequest,
  signal: AbortSignal,
): Promise<void> {
  for (;;) {
    const { kvs, header } = await kv.range(
      {
        ...prefixRange(prefix),
        sortTarget: 'create',
        sortOrder: 'descend',
        limit: 1,
        keysOnly: true,
        maxCreateRevision: own.createRevision - 1,
      },
      { signal },
    );
    const before = kvs[0];
    if (!before) return;
    const deleted = await waitForDeletion(kv, before.key, header.revision + 1, own.key, signal);
    if (deleted === own.key) return;
    if (deleted === undefined && !(await exists(kv, own, signal))) return;
  }
}

async function exists(
  kv: ScheduledKv,
  lockRequest: LockRequest,
  signal: AbortSignal,
): Promise<boolean> {
  const { kvs } = await kv.range({ key: lockRequest.key, keysOnly: true }, { signal });
  return kvs[0]?.createRevision === lockRequest.createRevision;
}

/**
 * Waits until the key before this lock request is deleted, or the lock request's own key: a lock request that is lost
 * need not wait for its turn. It watches two single keys, so that a release wakes one waiter, not
 * the whole line. Returns the deleted key, or `undefined` if the revision was compacted. That happens when a
 * remote store reconnects after a long wait.
 */
async function waitForDeletion(
  kv: ScheduledKv,
  key: Bytes,
  startRevision: Revision,
  own: Bytes,
  signal: AbortSignal,
): Promise<Bytes | undefined> {
  const over = linkAbort(signal);
  const ends = [key, own].map((watched) =>
    deletion(kv, { key: watched, startRevision }, over.signal),
  );
  try {
    return await Promise.race(ends);
  } catch (error) {
    if (HoldfastError.is(error, 'compacted')) return undefined;
    throw error;
  } finally {
    over.unlink();
    over.controller.abort();
    await Promise.allSettled(ends);
  }
}

async function deletion(
  kv: ScheduledKv,
  from: { readonly key: Bytes; readonly startRevision: Revision },
  signal: AbortSignal,
): Promise<Bytes> {
  await using watch = kv.watch({ ...from, noPut: true }, { signal });
  for await (const { events } of watch) if (events.length > 0) return from.key;
  throw new HoldfastError('closed', 'The watch closed while the lock request was waiting.');
}

function oldestOf(prefix: Bytes): RangeOperation {
  return {
    type: 'range',
    ...prefixRange(prefix),
    sortTarget: 'create',
    sortOrder: 'ascend',
    limit: 1,
    keysOnly: true,
  };
}

function first(result: OperationResult | undefined): KeyValue | undefined {
  return result?.type === 'range' ? result.kvs[0] : undefined;
}

/**
 * Drops a write if `signal` aborts before the write is evaluated. We avoid the `signal` option
 * because a later abort would hide the write's outcome.
 */
function unlessAborted(signal: AbortSignal): CallOptions {
  return {
    authorize() {
      if (signal.aborted) throw abortError(signal, 'rejected');
    },
  };
}
