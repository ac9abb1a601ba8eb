/**
 * The work that any process does on behalf of the others, because the database can't do it by
 * itself: starting a new epoch, ending expired sessions, and applying posted batches.
 *
 * A slow or distant process could lose every race for a busy lock's row. So a batch that keeps
 * conflicting is *posted* in a separate row, and the processes that were beating it apply it
 * before their own batches. Its owner then finds the results in its session, as it would after a
 * lost response.
 */
import { tokenAfterLoss } from '../../model/new-epoch.ts';
import type { Batch, SessionId } from '../contract.ts';
import type { Calls } from '../database/protocol.ts';
import type { Context } from './calls.ts';
import type { Draft } from './draft.ts';
import { applyBatch, endSession } from './sessions.ts';
import {
  type Meta,
  markExpired,
  readDeadline,
  readMeta,
  readStatus,
  type StoredSession,
  saveDeadline,
} from './state.ts';
import { DUE_MAX, type Key, META } from './store.ts';

/** True for a new or emptied store, and after a failover to a server that may have missed some writes. */
export function needsNewEpoch(draft: Draft): boolean {
  return draft.get<Meta>(META)?.server !== draft.snapshot.server;
}

/** How to post each call that can lose a race. Posting only writes a row of the caller's own. */
export const POSTS: { readonly [T in keyof Calls]?: (request: Calls[T][0], draft: Draft) => void } =
  {
    apply: (batch, draft) => draft.set(`b${batch.session}`, batch, draft.snapshot.nowMs),
    end({ session }, draft) {
      if (readDeadline(draft, session)) markExpired(draft, session);
    },
  };

/** Does as much as fits in one commit. Returns whether there may be more to do. */
export function tidy(draft: Draft, context: Context): boolean {
  const { due } = draft.snapshot;
  if (needsNewEpoch(draft)) {
    startEpoch(draft, context);
    return due.length > 0;
  }
  // Sessions come first, so that a batch that can't be committed goes away with its session.
  const { d: deadlines = [], b: batches = [] } = Object.groupBy(due, (key) => key[0]!);
  for (const key of [...deadlines, ...batches]) {
    if (key[0] === 'd') expire(draft, key.slice(1));
    else applyPosted(draft, key, context);
    if (draft.isLarge) return true;
  }
  return due.length === DUE_MAX;
}

export function startEpoch(draft: Draft, { id, backendId }: Context): void {
  const { nowMs, server } = draft.snapshot;
  const meta: Meta = {
    backendId: readMeta(draft).backendId || backendId,
    epoch: id,
    floor: tokenAfterLoss(readStatus(draft).lastToken, nowMs),
    server,
    lossMs: nowMs,
  };
  draft.set(META, meta);
}

function expire(draft: Draft, session: SessionId): void {
  const { ttlMs = 0 } = readDeadline(draft, session) ?? {};
  const expiresMs = readMeta(draft).lossMs + ttlMs;
  if (ttlMs > 0 && expiresMs > draft.snapshot.nowMs)
    saveDeadline(draft, session, { ttlMs, expiresMs });
  else endSession(draft, session);
}

/** The batch is simply deleted if its session is gone, or if its owner has applied it after all. */
function applyPosted(draft: Draft, key: Key, { counters }: Context): void {
  const batch = draft.get<Batch>(key);
  const session = draft.get<StoredSession>(`s${key.slice(1)}`);
  if (batch && session?.epoch === readMeta(draft).epoch && batch.number === session.number + 1)
    applyBatch(draft, batch, counters);
  draft.set(key, null);
}
