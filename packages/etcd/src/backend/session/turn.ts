/**
 * Waits until a lock request holds the lock. etcd doesn't grant locks itself, so each waiter
 * watches the request ahead of it, and a release wakes one waiter. That waiter confirms its request
 * by writing a timestamp to it, which also proves that the request still exists.
 *
 * The next waiter sees the confirmation. Once a confirmed exclusive request is gone, there can't be
 * any older ones left, so that waiter skips rereading the queue and handoff time doesn't depend on
 * queue length. Election candidates and other etcd clients don't provide this signal.
 *
 * To find a queue's newest keys, etcd has to read and sort the whole queue. A session with many
 * waiters in one queue avoids that query by having each new waiter watch the session's previous one
 * (`behindOwn`).
 */

import { HoldfastError, type Mode } from 'holdfast';
import { backoff, EMPTY, text } from 'holdfast/internal';
import type { KeyRange } from '../../kv/range.ts';
import type {
  Compare,
  LeaseId,
  PutOperation,
  RangeOperation,
  Revision,
} from '../../kv/transaction.ts';
import { queueRange } from '../data/keys.ts';
import {
  createdAt,
  encodeDescription,
  parseLockRequest,
  type StoredLockRequest,
  unchanged,
} from '../data/lock-request.ts';
import {
  countHolders,
  findHolders,
  findLockRequests,
  freeSlots,
  isFree,
  lacksSlot,
} from '../data/queues.ts';
import { readQueue } from '../data/read-lock-requests.ts';
import { type Found, inChunks, isRetryable, read, type Txn } from '../data/store.ts';
import { explainLoss } from './ended-lock-requests.ts';
import type { Place } from './own-lock-requests.ts';
import type { Session } from './session.ts';

/**
 * How many of a queue's newest keys to read. The request that a waiter has to watch is nearly
 * always among them.
 */
const NEWEST_KEYS = 4;

/**
 * The lock requests that are ahead of a waiter as of `revision`, oldest first. Unless `isWhole`, it
 * only has enough of the newest ones to tell whether the waiter holds the lock.
 */
export interface Ahead {
  readonly revision: Revision;
  readonly lockRequests: readonly StoredLockRequest[];
  readonly isWhole: boolean;
  /**
   * Whether other requests could be queued between these and the waiter. If so, the waiter has to
   * read the queue once these are gone.
   */
  readonly hasGap?: boolean;
}

export function newestKeys({ name, description: { mode } }: Place): RangeOperation {
  const { key, end } = queueRange(name);
  const limit = NEWEST_KEYS + (typeof mode === 'object' ? mode.permits : 0);
  return { type: 'range', key, end, newestFirst: true, limit };
}

/**
 * Finds the requests ahead of a waiter in the response to `newestKeys`. Returns `undefined` if we
 * need to read more of the queue.
 */
export function findAhead(
  place: Place,
  revision: Revision,
  { kvs, more }: Omit<Found, 'header'>,
): Ahead | undefined {
  const lockRequests = olderLockRequests(place, findLockRequests(kvs));
  return !more || decidesTurn(place.description.mode, lockRequests)
    ? { revision, lockRequests, isWhole: !more }
    : undefined;
}

/**
 * Queues an exclusive request behind `previous` without reading from etcd. `previous` must be from
 * the same session, and must have still been waiting when this request joined.
 */
export function behindOwn(place: Place, previous: Place, lease: LeaseId): Ahead {
  const { name, key, revision, description } = previous;
  const kv = {
    key,
    value: EMPTY,
    lease,
    createRevision: revision,
    modRevision: revision,
    version: 1,
  };
  const isCandidate = previous.candidateKey !== undefined;
  return {
    revision,
    lockRequests: [{ name, isCandidate, key: text(key), kv, description }],
    isWhole: false,
    hasGap: place.revision > revision + 1,
  };
}

/**
 * Confirms a request if it's now entitled to the lock. Otherwise, returns the requests ahead of it.
 */
export async function takeTurn(
  session: Session,
  place: Place,
  txn: Txn,
  known?: Ahead,
): Promise<Ahead | undefined> {
  for (let ahead = known; ; ahead = undefined) {
    ahead ??= await readAhead(txn, place);
    if (!isFree(place.description.mode, ahead.lockRequests)) return ahead;
    if (!(await storeSlots(session, txn, ahead.lockRequests))) continue;
    const isPermit = typeof place.description.mode === 'object';
    await confirm(
      session,
      place,
      txn,
      isPermit ? freeSlots(findHolders(ahead.lockRequests)).next().value : undefined,
    );
    return undefined;
  }
}

/** Waits in the background until a request holds the lock, is lost, or is released. */
export async function waitForTurn(
  session: Session,
  place: Place,
  first: Ahead | undefined,
): Promise<void> {
  place.waiting = new AbortController();
  const { signal } = place.waiting;
  for (let known = first, failures = 0; !signal.aborted;) {
    try {
      const ahead = await takeTurn(session, place, session.sendOnce, known);
      if (!ahead) return;
      known = await waitForProgress(session, place, ahead, signal);
      failures = 0;
    } catch (error) {
      if (signal.aborted) return;
      // Retry `no-space` too, because a semaphore permit can't be granted until it has stored its
      // slot.
      if (!isRetryable(error) && !HoldfastError.is(error, 'no-space')) return session.lose(error);
      known = undefined;
      await backoff(session.time, failures++, undefined, signal).catch(() => {});
    }
  }
}

/**
 * Assigns slots to holders that don't have one yet, regardless of their session. Permits get their
 * slots oldest first, so tokens increase within each slot. Returns false if one of the lock
 * requests changed.
 */
export async function storeSlots(
  { time }: Session,
  txn: Txn,
  queue: readonly StoredLockRequest[],
): Promise<boolean> {
  const heldSinceMs = time.clock.wall();
  for (const lockRequests of inChunks(
    findHolders(queue).filter((_, at) => lacksSlot(queue[at]!)),
  )) {
    const success = lockRequests.map(({ kv: { key }, description }): PutOperation => {
      return {
        type: 'put',
        key,
        value: encodeDescription({ ...description, heldSinceMs }),
        ignoreLease: true,
      };
    });
    const { succeeded } = await txn({
      compare: lockRequests.map(({ kv }) => unchanged(kv)),
      success,
    });
    if (!succeeded) return false;
  }
  return true;
}

async function readAhead(txn: Txn, place: Place): Promise<Ahead> {
  const newest = await read(txn, { ...newestKeys(place), maxCreateRevision: place.revision - 1 });
  const ahead = findAhead(place, newest.header.revision, newest);
  if (ahead) return ahead;
  const { header, lockRequests } = await readQueue(txn, place.name);
  return {
    revision: header.revision,
    lockRequests: olderLockRequests(place, lockRequests),
    isWhole: true,
  };
}

function olderLockRequests(
  { name, revision }: Place,
  lockRequests: readonly StoredLockRequest[],
): StoredLockRequest[] {
  return lockRequests.filter(
    (lockRequest) => lockRequest.name === name && lockRequest.kv.createRevision < revision,
  );
}

function decidesTurn(mode: Mode, newest: readonly StoredLockRequest[]): boolean {
  if (mode === 'exclusive') return newest.length > 0;
  if (mode === 'shared')
    return newest.some(
      (lockRequest) => lockRequest.description.mode !== 'shared' || isConfirmed(lockRequest),
    );
  return countHolders(newest) < newest.length;
}

function isConfirmed({ description }: StoredLockRequest): boolean {
  return description.heldSinceMs !== undefined;
}

/**
 * Marks a request as the holder by writing a timestamp to its description. This write doesn't need
 * a sequence number, because it only applies if the description has never been changed.
 */
async function confirm(
  session: Session,
  place: Place,
  txn: Txn,
  slot: number | undefined,
): Promise<void> {
  const { lease, time, lockRequests } = session;
  const { key, candidateKey, revision, description } = place;
  const heldSinceMs = time.clock.wall();
  const value = encodeDescription({
    ...description,
    slot,
    heldSinceMs,
    ...(candidateKey && { value: undefined }),
  });
  const put: PutOperation = { type: 'put', key: candidateKey ?? key, value, lease };
  const compare: Compare[] = [
    createdAt(key, revision),
    unchanged({ key: put.key, modRevision: revision }),
  ];
  const response = await txn({ compare, success: [put] }).catch((error) => {
    if (slot !== undefined || !HoldfastError.is(error, 'no-space')) throw error;
  });
  if (response?.succeeded) return lockRequests.markHeld(place, slot);
  const [kv] = (await read(txn, { key })).kvs;
  if (kv?.createRevision !== revision || kv.lease !== lease)
    await explainLoss(session, txn, [place]);
  else lockRequests.markHeld(place, parseLockRequest(kv)?.description.slot);
}

/**
 * Waits until a request might hold the lock. Returns the requests that are now ahead of it, or
 * `undefined` if the caller has to read the queue to find out.
 */
async function waitForProgress(
  session: Session,
  place: Place,
  ahead: Ahead,
  signal: AbortSignal,
): Promise<Ahead | undefined> {
  const { lockRequests, revision } = ahead;
  const { mode } = place.description;
  if (typeof mode === 'object') {
    // Any holder can free a permit, so a semaphore's first waiter watches all of them.
    const watched =
      countHolders(lockRequests) === lockRequests.length ? lockRequests : lockRequests.slice(-1);
    for await (const _ of watchLockRequests(session, { lockRequests: watched, revision }, signal))
      break;
    return undefined;
  }
  const blocker = lockRequests.findLast(
    ({ description }) => mode === 'exclusive' || description.mode !== 'shared',
  )!;
  const showsConfirmation =
    blocker.description.mode === 'exclusive' &&
    blocker.description.value === undefined &&
    blocker.description.epochNumber !== undefined;
  let isOldest =
    (ahead.isWhole && blocker === lockRequests[0]) || (showsConfirmation && isConfirmed(blocker));
  for await (const change of watchLockRequests(
    session,
    { lockRequests: [blocker], revision },
    signal,
  )) {
    if (change === 'delete') break;
    isOldest ||= showsConfirmation;
  }
  return isOldest && !ahead.hasGap ? { revision, lockRequests: [], isWhole: true } : undefined;
}

/**
 * Yields each change to the given lock requests after `revision`. They must all be in one queue.
 */
async function* watchLockRequests(
  { store, epochNumber, sendOnce }: Session,
  { lockRequests, revision }: Omit<Ahead, 'isWhole'>,
  signal: AbortSignal,
): AsyncGenerator<'put' | 'delete'> {
  const newest = lockRequests.at(-1)!;
  const range: KeyRange =
    lockRequests.length === 1 ? { key: newest.kv.key } : queueRange(newest.name);
  const keys = new Set(lockRequests.map(({ key }) => key));
  let isNew = true;
  // etcd only services a watch that starts in the past every 100 ms. To avoid that delay, we watch
  // from the current revision and use a read to catch anything we missed.
  for await (const { header, events } of store.watch(range, epochNumber, signal)) {
    if (isNew && header.revision > revision) {
      const { kvs } = await read(sendOnce, {
        ...range,
        keysOnly: true,
        maxCreateRevision: newest.kv.createRevision,
      });
      const present = kvs.filter(({ key }) => keys.has(text(key)));
      if (present.length < lockRequests.length) yield 'delete';
      else if (present.some(({ modRevision }) => modRevision > revision)) yield 'put';
    }
    isNew = false;
    for (const { type, kv } of events)
      if (kv.modRevision > revision && keys.has(text(kv.key))) yield type;
  }
}
