/**
 * Acquires locks on behalf of an owner. This process first takes all the names as ordinary locks,
 * and then transfers them. That way, a process that dies while waiting leaves nothing behind, and
 * the wait doesn't use up the owner's TTL.
 */
import { linkAbort } from '../../../base/abort.ts';
import { backoff } from '../../../base/backoff.ts';
import { waitAtMost } from '../../../base/clock.ts';
import { withOutcome } from '../../../model/errors.ts';
import type { Grant } from '../../grant.ts';
import { mayWait } from '../../limits.ts';
import { CONFIRMATION_MS } from '../../session/requests.ts';
import { createLock, inspect } from '../lock.ts';
import type { OwnerCall } from './call.ts';
import {
  endSession,
  findExpiryError,
  type MovedHold,
  type Ownership,
  ownerOf,
  passToOwner,
  renewHold,
} from './holds.ts';

interface Request extends Ownership {
  /** The lock names, deduplicated and without the namespace. */
  readonly names: readonly string[];
  readonly isReentrant: boolean;
}

/** Acquires all the names, and starts over if one is lost while waiting for another. */
export async function acquireForOwner(call: OwnerCall, request: Request): Promise<MovedHold[]> {
  for (let attempt = 0; ; attempt++) {
    const grants = new Map<string, Grant>();
    let moved: MovedHold[] | undefined;
    try {
      // Always lock in sorted order, so that two calls can't deadlock.
      for (const name of request.names.toSorted()) {
        const grant = await (request.isReentrant
          ? takeUnlessOwned(call, name, request.owner)
          : createLock(call.context, name).acquire(call.limits));
        if (grant) grants.set(name, grant);
      }
      moved = await passAll(call, request, grants);
    } finally {
      // If a lock was transferred, releasing its grant only cleans up the old lock request.
      const releases = [...grants.values()].map((grant) => grant.release());
      await waitAtMost(call.context.clock, CONFIRMATION_MS, Promise.all(releases));
    }
    if (moved) {
      const error = findExpiryError(call.context, moved);
      if (!error) return moved;
      // The call is all or nothing, so the owner only keeps the locks it already had.
      const added = moved.filter((_, at) => grants.has(request.names[at]!));
      await Promise.all(added.map(({ session }) => endSession(call.context, session.id)));
      throw error;
    }
    await call.step((signal) => backoff(call.context, attempt, undefined, signal));
  }
}

/**
 * Returns `undefined` if the owner already holds the lock, or gets it through another call while
 * we're waiting.
 */
async function takeUnlessOwned(
  call: OwnerCall,
  name: string,
  owner: string,
): Promise<Grant | undefined> {
  const lock = createLock(call.context, name);
  if (ownerOf((await inspect(call.context, name, call.limits)).holder) === owner) return undefined;
  if (!mayWait(call.limits)) return await lock.acquire(call.limits);
  const { reader, namespace } = call.context;
  const { controller, signal, unlink } = linkAbort(call.limits.signal);
  let isOwned = false;
  const watch = async (): Promise<void> => {
    for await (const [holder] of reader.followHolders(namespace + name, signal)) {
      isOwned ||= ownerOf(holder) === owner;
      if (isOwned) controller.abort();
    }
  };
  watch().catch((error) => controller.abort(error));
  try {
    return await lock.acquire({ ...call.limits, signal });
  } catch (error) {
    if (isOwned) return undefined;
    throw error;
  } finally {
    unlink();
    controller.abort();
  }
}

/**
 * Transfers the grants to the owner, and renews the locks that it already held. Returns `undefined`
 * if any lock was lost. Unless every step succeeds, the owner only keeps the locks it already had.
 */
async function passAll(
  call: OwnerCall,
  request: Request,
  grants: ReadonlyMap<string, Grant>,
): Promise<MovedHold[] | undefined> {
  const { context } = call;
  const all: MovedHold[] = [];
  const added: MovedHold[] = [];
  try {
    for (const name of request.names) {
      const hold = grants.get(name)?.lockRequest.holds[0];
      const moved = await call.step((signal) =>
        hold
          ? passToOwner(context, hold, request, signal)
          : renewHold(context, context.namespace + name, request, signal),
      );
      if (!moved) return undefined;
      all.push(moved);
      if (hold) added.push(moved);
    }
    return all;
  } catch (error) {
    throw all.length > 0 ? withOutcome(error, 'unknown') : error;
  } finally {
    // After a failure, release the locks that this call added by ending their sessions. A lock that
    // another call has since renewed is on a new session, so it stays held.
    if (all.length < request.names.length)
      await Promise.all(added.map(({ session }) => endSession(context, session.id)));
  }
}
