/**
 * Translates the backend contract's operations into transaction steps. Lock requests and releases
 * are handled in `join.ts`.
 */

import { HoldfastError } from 'holdfast';
import type { Hold, LockRequestId, Operation, Result, WriteOperation } from 'holdfast/backend';
import { crc32c, utf8 } from 'holdfast/internal';
import type { Compare, PlainOperation } from '../../kv/transaction.ts';
import { candidateKey, formatSessionId, noteKey } from '../data/keys.ts';
import {
  createdAt,
  type Description,
  encodeDescription,
  parseLockRequest,
  type StoredLockRequest,
  unchanged,
} from '../data/lock-request.ts';
import { lacksSlot } from '../data/queues.ts';
import { readHolder, readQueue } from '../data/read-lock-requests.ts';
import { planLockRequest, planRelease } from './join.ts';
import type { End, Place } from './own-lock-requests.ts';
import type { Plan, Step } from './sequence.ts';
import type { Session } from './session.ts';
import { storeSlots } from './turn.ts';

const DONE: Result = { type: 'done' };
const NOT_HELD: Result = { type: 'not-held' };
const CONFLICT: Result = { type: 'conflict' };

/**
 * Returns a plan for an operation, or a function if the operation has to read first. That function
 * runs by itself, and starts over if the data it read changes.
 */
export function planOperation(
  session: Session,
  operation: Operation,
): Plan | (() => Promise<Result>) {
  switch (operation.type) {
    case 'request':
      return planLockRequest(session, operation);
    case 'release':
      return planRelease(session, operation.id);
    case 'proclaim':
      return () => proclaim(session, operation.id, operation.value);
    case 'move':
      return () => move(session, operation.id, operation.hold);
    case 'break':
      return () => breakHold(session, operation.hold, operation.note);
    case 'write':
      return planWrite(session, operation) ?? (() => readAndWrite(session, operation));
  }
}

/**
 * Plans a write that doesn't need a read first. Returns `undefined` if the write depends on a lock
 * that this session doesn't hold, because we don't know that lock's key.
 */
function planWrite(session: Session, operation: WriteOperation): Plan | undefined {
  const areHeld: Compare[] = [];
  for (const hold of operation.holds) {
    const place = session.findHeld(hold);
    if (!place) return undefined;
    const { key, revision } = place;
    areHeld.push(createdAt(key, revision), {
      key,
      target: 'lease',
      result: '=',
      value: session.lease,
    });
  }
  return {
    ...writeStep(session, operation, areHeld),
    async finish({ succeeded, revision }) {
      if (succeeded) return { type: 'written', version: revision + session.tokenOffset };
      return (await areStillTrue(session, areHeld)) ? CONFLICT : NOT_HELD;
    },
  };
}

async function readAndWrite(session: Session, operation: WriteOperation): Promise<Result> {
  for (;;) {
    const areHeld: Compare[] = [];
    for (const hold of operation.holds) {
      const holder = await readLiveHolder(session, hold);
      if (!holder) return NOT_HELD;
      areHeld.push(unchanged(holder.kv));
    }
    const [outcome] = await session.sequence.commit([writeStep(session, operation, areHeld)]);
    if (outcome!.succeeded)
      return { type: 'written', version: outcome!.revision + session.tokenOffset };
    if (await areStillTrue(session, areHeld)) return CONFLICT;
  }
}

function writeStep(
  { lease, tokenOffset }: Session,
  { expect, changes }: WriteOperation,
  areHeld: readonly Compare[],
): Step {
  const areExpected = expect.map(({ key, version }): Compare => {
    // This version is from before the current token offset, so no record can match it. Use a
    // comparison that always fails.
    if (version > 0 && version <= tokenOffset)
      return { key: utf8(key), target: 'mod', result: '<', value: 0 };
    return unchanged({ key: utf8(key), modRevision: version === 0 ? 0 : version - tokenOffset });
  });
  const success = changes.map(({ key, value, isEphemeral }): PlainOperation => {
    if (value === null) return { type: 'delete', key: utf8(key) };
    return { type: 'put', key: utf8(key), value: utf8(value), lease: isEphemeral ? lease : 0n };
  });
  return { compare: [...areHeld, ...areExpected], success };
}

/**
 * Checks whether a write's locks are still held. A lost hold never comes back, so if they are, the
 * write must have failed because of a version conflict.
 */
async function areStillTrue(session: Session, compare: readonly Compare[]): Promise<boolean> {
  return compare.length === 0 || (await session.read({ compare })).succeeded;
}

async function proclaim(session: Session, id: LockRequestId, value: string): Promise<Result> {
  const [place] = session.lockRequests.placesOf(id);
  if (!place) return NOT_HELD;
  const hold = { name: place.name, token: place.revision + session.tokenOffset, generation: 0 };
  for (;;) {
    const holder = await readForRewrite(session, hold);
    if (!holder) return NOT_HELD;
    const stored = holder.isCandidate
      ? utf8(value)
      : encodeDescription({ ...asHeld(holder), value });
    if (
      await change(session, holder, [
        { type: 'put', key: place.key, value: stored, lease: session.lease },
      ])
    )
      return DONE;
  }
}

/**
 * Moves a held lock to this session. The request keeps its key, and therefore its place in the
 * queue and its token. Only its lease and description change.
 */
async function move(session: Session, id: LockRequestId, hold: Hold): Promise<Result> {
  const { lockRequests, lease, namespace, by, epochNumber } = session;
  for (;;) {
    const holder = await readForRewrite(session, hold);
    if (!holder) return NOT_HELD;
    const { key, createRevision } = holder.kv;
    const description = {
      ...asHeld(holder),
      ...by,
      namespace,
      epochNumber,
      tokenOffset: session.tokenOffset,
      generation: hold.generation + 1,
    };
    const place: Place = { id, name: hold.name, key, description, revision: 0 };
    const former = session.sibling(formatSessionId(holder.kv.lease, epochNumber));
    const formerPlace = former?.lockRequests.find(hold.name, createRevision);
    let isMoved = false;
    lockRequests.add(id, { places: [place] });
    try {
      isMoved = await change(session, holder, [
        { type: 'put', key, value: encodeDescription(description), lease },
      ]);
    } finally {
      if (!isMoved) lockRequests.remove(id, false);
    }
    if (!isMoved) continue;
    // If this session held the same request before and never noticed losing it, clear that old
    // entry.
    lockRequests.markLost(lockRequests.find(hold.name, createRevision));
    former?.lockRequests.markLost(formerPlace);
    lockRequests.markStored(place, createRevision);
    lockRequests.markHeld(place, description.slot);
    return DONE;
  }
}

async function breakHold(session: Session, hold: Hold, note: string): Promise<Result> {
  // The note is a put on the holder's lease, which can fail even when the delete would succeed. In
  // that case, we retry without the note.
  for (let hasNote = note !== ''; ;) {
    const holder = await readHolder(session.read, hold);
    if (!holder) return NOT_HELD;
    const { key, lease, createRevision: revision } = holder.kv;
    const end: End = { name: hold.name, revision, note };
    const writes: PlainOperation[] = [{ type: 'delete', key }];
    if (holder.isCandidate) writes.push({ type: 'delete', key: utf8(candidateKey(holder.key)) });
    if (hasNote) {
      // Include a checksum of the key, because one revision can create requests for several locks.
      const where = noteKey(
        holder.description.namespace ?? session.namespace,
        lease,
        `${revision}-${crc32c(key)}`,
      );
      writes.push({ type: 'put', key: where, value: utf8(JSON.stringify(end)), lease });
    }
    try {
      if (await change(session, holder, writes)) return DONE;
    } catch (error) {
      const isNoteRejected = HoldfastError.is(error, 'no-space', 'lease-not-found');
      if (!hasNote || !isNoteRejected) throw error;
      hasNote = false;
    }
  }
}

/**
 * Applies `success` if a lock request hasn't changed since it was read, and returns whether it did.
 */
async function change(
  { sequence }: Session,
  { kv }: StoredLockRequest,
  success: readonly PlainOperation[],
): Promise<boolean> {
  const [outcome] = await sequence.commit([{ compare: [unchanged(kv)], success }]);
  return outcome!.succeeded;
}

/**
 * Finds a holder, but only in the current epoch. An older holder may have been replaced in the
 * history that a restore lost.
 */
async function readLiveHolder(
  { read, epochNumber }: Session,
  hold: Hold,
): Promise<StoredLockRequest | undefined> {
  const holder = await readHolder(read, hold);
  return (holder?.description.epochNumber ?? epochNumber) === epochNumber ? holder : undefined;
}

/**
 * Reads a holder that we're about to rewrite. Rewriting a semaphore permit stores its slot, so we
 * first store any missing slots in its queue, oldest first.
 */
async function readForRewrite(
  session: Session,
  hold: Hold,
): Promise<StoredLockRequest | undefined> {
  for (;;) {
    const holder = await readLiveHolder(session, hold);
    if (holder?.description.slot === undefined || !lacksSlot(parseLockRequest(holder.kv)!))
      return holder;
    const { lockRequests } = await readQueue(session.read, hold.name);
    await storeSlots(session, session.read, lockRequests);
  }
}

function asHeld({ description }: StoredLockRequest): Description {
  return { ...description, heldSinceMs: description.heldSinceMs ?? description.sinceMs };
}
