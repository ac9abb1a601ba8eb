/** Continues, renews or releases a grant that a process has detached. See `../detach.ts`. */
import type { Hold } from '../../engine/contract.ts';
import type { Duration } from '../../model/duration.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import { checkName } from '../../model/names.ts';
import type { ClientContext } from '../context.ts';
import { type DetachedGrant, endedError, parseDetached } from '../detach.ts';
import { Grant } from '../grant.ts';
import { WAIT_OPTIONS, type WaitOptions, withLimits } from '../limits.ts';
import type { Session } from '../session/session.ts';
import { applyOnce, isUnsent } from '../write.ts';
import { Permit } from './semaphore.ts';

/** @beta */
export interface ResumeOptions extends WaitOptions {
  /** The TTL of the session. Default: that of the client. */
  readonly ttl?: Duration | undefined;
}

/** After an error with an unknown outcome, the lock may have been released. */
export function resume(
  context: ClientContext,
  text: string,
  options: ResumeOptions = {},
): Promise<Grant> {
  const take = async (signal: AbortSignal): Promise<Grant> => {
    const detached = await checkDetached(context, text, signal);
    for (;;) {
      const session = await context.sessions.forClaim(options, signal);
      try {
        return await moveTo(context, session, detached, signal);
      } catch (error) {
        if (signal.aborted || !isUnsent(error)) throw error;
      }
    }
  };
  return withLimits(context, options, take, { names: { ...WAIT_OPTIONS, ttl: true } });
}

async function moveTo(
  context: ClientContext,
  session: Session,
  detached: DetachedGrant,
  signal: AbortSignal,
): Promise<Grant> {
  const { kind, name, mode, lock, token, generation, slot } = detached;
  const claim = session.newClaim([lock]);
  try {
    const { type } = await session.send(
      { type: 'move', id: claim.id, hold: holdOf(detached) },
      signal,
    );
    if (type !== 'done') throw endedError(detached);
    void endSession(context, detached);
    if (!session.alive) throw withOutcome(session.signal.reason, 'unknown');
  } catch (error) {
    // If the move was applied, the text is invalid, and no other process could release the lock.
    void session.release(claim);
    throw error;
  }
  Object.assign(claim, { token, generation: generation + 1, slot });
  const init = { context, claim, kind, name, mode, canDetach: true };
  return slot === undefined ? new Grant(init) : new Permit(init);
}

/** Returns the TTL in ms. The text stays valid. */
export function renewDetached(
  context: ClientContext,
  text: string,
  options: WaitOptions = {},
): Promise<number> {
  return withLimits(context, options, async (signal) => {
    const detached = await checkDetached(context, text, signal);
    try {
      await renewSession(context, detached, signal);
      // The session may have lost its claim to a resume or a forced release.
      const { holders } = await context.reader.queue(detached.lock, signal);
      if (!holders.some(({ session }) => session === detached.sessionId))
        throw endedError(detached);
      return detached.ttlMs;
    } catch (error) {
      throw signal.aborted ? withOutcome(error, 'unknown') : error;
    }
  });
}

export function releaseDetached(
  context: ClientContext,
  text: string,
  options: WaitOptions = {},
): Promise<void> {
  return withLimits(context, options, async (signal) => {
    const detached = await checkDetached(context, text, signal);
    // This also works in a new history, which keeps the lock taken although its session cannot be renewed.
    const { type } = await applyOnce(
      context,
      { type: 'break', hold: holdOf(detached), note: '' },
      signal,
    );
    if (type !== 'done') throw endedError(detached);
    void endSession(context, detached);
  });
}

/** Errors: `token-invalid`, `wrong-lock`. */
async function checkDetached(
  { engine, requests, namespace }: ClientContext,
  text: string,
  signal: AbortSignal,
): Promise<DetachedGrant> {
  const detached = parseDetached(text);
  const { lock, name, authorityName } = detached;
  if (lock !== namespace + checkName(name, namespace)) {
    const message = `the lock "${lock}" is not "${name}" in the namespace "${namespace}" of this client`;
    throw new HoldfastError('wrong-lock', message);
  }
  const { authority } = await requests.retry((limit) => engine.status(limit), signal);
  if (!authorityName || !authority || authority === authorityName) return detached;
  const message = `the grant is of the authority ${authorityName}, and this client is connected to ${authority}: use the same URL`;
  throw new HoldfastError('wrong-lock', message);
}

async function renewSession(
  { engine, requests }: ClientContext,
  detached: DetachedGrant,
  signal: AbortSignal,
): Promise<void> {
  try {
    await requests.retry((limit) => engine.renew(detached.sessionId, limit), signal);
  } catch (error) {
    throw HoldfastError.is(error, 'session-lost') ? endedError(detached) : error;
  }
}

function endSession(
  { sessions }: ClientContext,
  { sessionId, ttlMs }: DetachedGrant,
): Promise<void> {
  return sessions.endUnrenewed({ id: sessionId, ttlMs });
}

function holdOf({ lock, token, generation }: DetachedGrant): Hold {
  return { name: lock, token, generation };
}
