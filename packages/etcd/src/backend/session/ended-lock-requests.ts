/**
 * Detects lock requests that were removed while their session is still alive. A forced release
 * leaves a note that the session watches for. Other programs just delete the key, so every renewal
 * also checks that the keys still exist.
 */

import { sessionEnded } from 'holdfast/backend';
import { parseObject, text } from 'holdfast/internal';
import { prefixRange } from '../../kv/range.ts';
import type { Compare, KeyValue, Revision } from '../../kv/transaction.ts';
import { noteKey } from '../data/keys.ts';
import { foundIn, inChunks, read, type Txn } from '../data/store.ts';
import { hasEnded, type Place } from './own-lock-requests.ts';
import type { Session } from './session.ts';

/**
 * Processes any existing forced-release notes, and returns the revision that it read. Throws
 * `session-lost` if the session has ended.
 */
export async function readNotes(session: Session, txn: Txn): Promise<Revision> {
  const { key, hasStarted } = session.sequence;
  const { header, succeeded, results } = await txn({
    compare: hasStarted ? [{ key, target: 'version', result: '>', value: 0 }] : [],
    success: [{ type: 'range', ...prefixRange(noteKey(session.namespace, session.lease)) }],
  });
  if (!succeeded) throw sessionEnded(session.id);
  for (const note of foundIn(header, results).kvs) takeNote(session, note);
  return header.revision;
}

/**
 * Processes forced-release notes that are written after `revision`. It only ends by throwing, and
 * throws `session-lost` as soon as the session's lease is gone.
 */
export async function watchNotes(
  session: Session,
  revision: Revision,
  signal: AbortSignal,
): Promise<void> {
  const { store, epochNumber, namespace, lease, sequence } = session;
  const startRevision = revision + 1;
  const notes = { ...prefixRange(noteKey(namespace, lease)), startRevision, noDelete: true };
  const end = { key: sequence.key, startRevision, noPut: true };
  await Promise.all(
    [notes, end].map(async (request) => {
      for await (const { events } of store.watch(request, epochNumber, signal)) {
        if (request === end && events.length > 0) throw sessionEnded(session.id);
        for (const { kv } of events) takeNote(session, kv);
      }
    }),
  );
}

export async function detectEndedLockRequests(session: Session): Promise<void> {
  const { lease, lockRequests, sendOnce } = session;
  for (const places of inChunks(
    lockRequests.places.filter((place) => place.revision > 0 && !hasEnded(place)),
  )) {
    const compare = places.map(
      ({ key }): Compare => ({ key, target: 'lease', result: '=', value: lease }),
    );
    if ((await sendOnce({ compare })).succeeded) continue;
    const { kvs } = await read(sendOnce, ...places.map(({ key }) => ({ key })));
    const present = new Set(kvs.filter((kv) => kv.lease === lease).map(({ key }) => text(key)));
    await explainLoss(
      session,
      sendOnce,
      places.filter(({ key }) => !present.has(text(key))),
    );
  }
}

/**
 * Marks lock requests as ended after their keys have disappeared, including the forced-release note
 * if there is one. Throws `session-lost` if the whole session is gone.
 */
export async function explainLoss(
  session: Session,
  txn: Txn,
  places: readonly Place[],
): Promise<void> {
  await readNotes(session, txn);
  for (const place of places) session.lockRequests.markLost(place);
}

function takeNote({ lockRequests, sendOnce }: Session, { key, value }: KeyValue): void {
  const { name, revision, note } = parseObject(text(value)) ?? {};
  if (typeof name === 'string' && typeof revision === 'number' && typeof note === 'string') {
    lockRequests.markEnded({ name, revision, note });
  }
  // It's fine if this delete fails, because the note is deleted with the session's lease.
  sendOnce({ success: [{ type: 'delete', key }] }).catch(() => {});
}
