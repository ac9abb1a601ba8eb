/**
 * Stores owned locks on the backend. Each one is an ordinary lock request on its own session, which
 * no process renews. The session's holder name contains the owner, so the lock, its owner, and its
 * expiration all change in one atomic step. Because a session's TTL can't change, renewing moves
 * the lock request to a new session.
 *
 * All names in this file include the namespace.
 */

import type { Hold, LockRequest, SessionId } from '../../../backend/contract.ts';
import { waitAtMost } from '../../../base/clock.ts';
import { HoldfastError } from '../../../model/errors.ts';
import type { ClientContext } from '../../context.ts';
import { CONFIRMATION_MS } from '../../session/requests.ts';
import { TTL_MS_MAX, type UnrenewedSession } from '../../session/sessions.ts';
import { applyOnce } from '../../write.ts';

const OWNER_PREFIX = 'owner:';

export interface Ownership {
  readonly owner: string;
  readonly ttlMs: number;
}

/** A held lock, and the session that this process moved it to. */
export interface MovedHold {
  readonly hold: Hold;
  readonly session: UnrenewedSession;
}

/** Returns the lock's owner, or `undefined` if it's an ordinary lock held by a process. */
export function ownerOf(lockRequest: LockRequest | undefined): string | undefined {
  if (!lockRequest?.generation || !lockRequest.holder?.startsWith(OWNER_PREFIX)) return undefined;
  return lockRequest.holder.slice(OWNER_PREFIX.length);
}

/**
 * Each lock's TTL starts separately, so in a slow call, the first lock can expire before the last
 * is ready.
 */
export function findExpiryError(
  { clock }: ClientContext,
  holds: readonly MovedHold[],
): HoldfastError | undefined {
  const nowMs = clock.now();
  const expired = holds.find(({ session }) => nowMs >= session.sentAtMs + session.ttlMs);
  if (!expired) return undefined;
  const { hold, session } = expired;
  const text = `The lock "${hold.name}" expired before the call could return, because the call took longer than its TTL of ${session.ttlMs} ms. Acquire the locks again with a longer ttl or fewer names.`;
  return new HoldfastError('lock-lost', text, { token: hold.token });
}

/** Transfers a lock from this process to an owner. Returns `undefined` if we no longer hold it. */
export async function passToOwner(
  context: ClientContext,
  hold: Hold,
  ownership: Ownership,
  signal: AbortSignal,
): Promise<MovedHold | undefined> {
  const session = await openSession(context, ownership, signal);
  try {
    return await move(context, { hold, session }, signal);
  } catch (error) {
    // End the session, because the move may have been applied and the caller will never release the
    // lock.
    void context.sessions.endUnrenewed(session);
    throw error;
  }
}

/**
 * Renews a lock, or returns `undefined` if the owner doesn't hold it. After an error, we keep both
 * the old and the new session, because the lock could be on either and the owner still relies on
 * it.
 */
export async function renewHold(
  context: ClientContext,
  name: string,
  ownership: Ownership,
  signal: AbortSignal,
): Promise<MovedHold | undefined> {
  for await (const { hold, from } of readHolds(context, name, ownership.owner, signal)) {
    const session = await openSession(context, ownership, signal);
    const moved = await move(context, { hold, session }, signal);
    if (!moved) continue;
    await endSession(context, from);
    return moved;
  }
  return undefined;
}

/** Releases a lock, or returns false if the owner doesn't hold it. */
export async function releaseHold(
  context: ClientContext,
  name: string,
  owner: string,
  signal: AbortSignal,
): Promise<boolean> {
  for await (const { hold, from } of readHolds(context, name, owner, signal)) {
    const { type } = await applyOnce(context, { type: 'break', hold, note: '' }, signal);
    await endSession(context, from);
    if (type === 'done') return true;
  }
  return false;
}

/**
 * Yields the owner's lock and its session. If a concurrent renewal makes the caller's change fail,
 * the next item is the renewed lock. Throws `lock-lost` if the change failed even though nobody
 * renewed the lock.
 */
async function* readHolds(
  { reader }: ClientContext,
  name: string,
  owner: string,
  signal: AbortSignal,
): AsyncGenerator<{ readonly hold: Hold; readonly from: SessionId }> {
  for (let last: Hold | undefined; ;) {
    const [found] = (await reader.queue(name, signal)).holders;
    if (!found || ownerOf(found) !== owner || (last && found.token !== last.token)) return;
    const { token, generation } = found;
    if (generation === last?.generation) {
      const text = `The lock "${name}" can't be renewed, because it was acquired before the backend lost data. Release it and acquire it again.`;
      throw new HoldfastError('lock-lost', text, { token });
    }
    last = { name, token, generation };
    yield { hold: last, from: found.session };
  }
}

async function move(
  { sessions }: ClientContext,
  { hold, session }: MovedHold,
  signal: AbortSignal,
): Promise<MovedHold | undefined> {
  const { type } = await session.send({ type: 'move', id: 1, hold }, signal);
  if (type === 'done') return { hold, session };
  void sessions.endUnrenewed(session);
  return undefined;
}

function openSession(
  { sessions, identity }: ClientContext,
  { owner, ttlMs }: Ownership,
  signal: AbortSignal,
): Promise<UnrenewedSession> {
  // With the real PID, this process would appear to be waiting for itself whenever it waits for an
  // owned lock.
  const by = { holder: OWNER_PREFIX + owner, host: identity.host, pid: 0 };
  return sessions.openUnrenewed(ttlMs, signal, by);
}

/**
 * Only waits briefly for the response, because a renewed lock's TTL is already running. Retries
 * continue in the background.
 */
export async function endSession({ clock, sessions }: ClientContext, id: SessionId): Promise<void> {
  await waitAtMost(clock, CONFIRMATION_MS, sessions.endUnrenewed({ id, ttlMs: TTL_MS_MAX }));
}
