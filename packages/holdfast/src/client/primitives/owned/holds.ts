/**
 * How the backend keeps a lock that belongs to an owner. It is an ordinary lock request, alone on a session that no process
 * renews. The holder name of that session contains the owner, so lock, owner and expiry change in one atomic step.
 * A renewal moves the lock request to a new session, because the TTL of a session cannot change.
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

/** A hold with the session to which this process has moved it. */
export interface MovedHold {
  readonly hold: Hold;
  readonly session: UnrenewedSession;
}

/** Returns `undefined` if the lock request belongs to a process. */
export function ownerOf(lockRequest: LockRequest | undefined): string | undefined {
  if (!lockRequest?.generation || !lockRequest.holder?.startsWith(OWNER_PREFIX)) return undefined;
  return lockRequest.holder.slice(OWNER_PREFIX.length);
}

/** Names get their TTL one after another, so in a slow call the first can expire before the last is ready. */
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

/** Passes a hold of this process to an owner. Returns `undefined` if the hold has ended. */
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
    // The move may have been applied, but the caller will never release the lock.
    void context.sessions.endUnrenewed(session);
    throw error;
  }
}

/**
 * Returns `undefined` if the owner does not have the lock. After an error both sessions stay, because the owner still
 * relies on the lock, and either may have it.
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

/** Returns false if the owner does not have the lock. */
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
 * Yields the owner's hold with its session. If the caller fails to change it because another call has renewed it, the
 * next item is the renewed hold. Errors: `lock-lost`.
 */
async function* readHolds(
  { reader }: ClientContext,
  name: string,
  owner: string,
  signal: AbortSignal,
): AsyncGenerator<{ readonly hold: Hold; readonly from: SessionId }> {
  for (let last: Hold | undefined; ; ) {
    const [found] = (await reader.queue(name, signal)).holders;
    if (!found || ownerOf(found) !== owner || (last && found.token !== last.token)) return;
    const { token, generation } = found;
    if (generation === last?.generation) {
      const text = `"${name}" was taken before the backend lost data, and cannot be renewed: release it, and acquire it again`;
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
  // With its own pid, this process would seem to wait for itself whenever it waits for an owner.
  const by = { holder: OWNER_PREFIX + owner, host: identity.host, pid: 0 };
  return sessions.openUnrenewed(ttlMs, signal, by);
}

/** Waits only a moment for the answer, because the TTL of a renewal is already running. The attempts go on. */
export async function endSession({ clock, sessions }: ClientContext, id: SessionId): Promise<void> {
  await waitAtMost(clock, CONFIRMATION_MS, sessions.endUnrenewed({ id, ttlMs: TTL_MS_MAX }));
}
