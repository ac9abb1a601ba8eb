/**
 * Takes a Web Lock. No lock request can overtake a queue, because tokens must rise from holder to holder. So a request with
 * `steal` joins at the end, and breaks each holder before it. A waiter whose turn comes meanwhile joins again behind it.
 */
import { linkAbort } from '../../base/abort.ts';
import { breakHold } from '../../client/break-hold.ts';
import type { ClientContext } from '../../client/context.ts';
import { Grant } from '../../client/grant.ts';
import { withLimits } from '../../client/limits.ts';
import { Lockable } from '../../client/primitives/lockable.ts';
import type { OwnLockRequest } from '../../client/session/session.ts';
import { HoldfastError } from '../../model/errors.ts';
import { checkName } from '../../model/names.ts';
import { escapeName } from '../names.ts';

export interface WebLockRequest {
  readonly name: string;
  readonly mode: 'exclusive' | 'shared';
  readonly ifAvailable: boolean;
  readonly steal: boolean;
  readonly signal: AbortSignal | undefined;
}

/** The value of a lock request that steals. */
const STEAL = 'steal';

/** Calls `onQueued` if the request must wait. Returns `undefined` if it may not. */
export async function take(
  context: ClientContext,
  request: WebLockRequest,
  onQueued: () => void,
): Promise<Grant | undefined> {
  const { name, mode, ifAvailable, steal } = request;
  const { controller, signal, unlink } = linkAbort(request.signal);
  let hasWaited = false;
  const lock = new Lockable(context, {
    kind: 'read-write-lock',
    names: [checkName(escapeName(name), context.namespace)],
    mode,
    value: steal ? STEAL : undefined,
    toGrant: (init) => new Grant({ ...init, mode: mode === 'shared' ? 'read' : 'write' }),
    onQueued(lockRequest) {
      hasWaited = true;
      onQueued();
      if (steal) breakOlder(context, lockRequest, signal).catch((error) => controller.abort(error));
    },
  });
  try {
    const grant = await (ifAvailable ? lock.tryAcquire() : lock.acquire({ signal }));
    if (!grant || !hasWaited || steal || !(await isOvertaken(grant, signal))) return grant;
    void grant.release();
  } catch (error) {
    signal.throwIfAborted();
    if (!HoldfastError.is(error, 'lock-lost')) throw error;
    if (steal || !hasWaited) throw stolenError(name);
  } finally {
    unlink();
    controller.abort();
  }
  return await take(context, request, onQueued);
}

export function stolenError(name: string): Error {
  return new DOMException(`the lock "${name}" was stolen`, 'AbortError');
}

async function breakOlder(
  context: ClientContext,
  lockRequest: OwnLockRequest,
  signal: AbortSignal,
): Promise<void> {
  const name = lockRequest.names[0]!;
  for await (const _ of context.reader.followHolders(name, signal)) {
    // Unlike the stream, a read also shows a transaction that holds the name.
    const { holders } = await context.reader.queue(name, signal);
    const older = holders.filter(({ token }) => token < lockRequest.token);
    await Promise.all(
      older.map((one) => breakHold(context, { ...one, name, reason: STEAL }, signal)),
    );
  }
}

/** Whether a request with `steal` has broken the grant, or is about to. Releases the grant after an error. */
async function isOvertaken(grant: Grant, signal: AbortSignal): Promise<boolean> {
  const { context, lockRequest, token } = grant;
  const read = (limit: AbortSignal) => context.reader.queue(lockRequest.names[0]!, limit);
  try {
    const { holders, waiters } = await withLimits(context, { signal }, read, {
      until: grant.signal,
    });
    return (
      !holders.some((one) => one.token === token) || waiters.some(({ value }) => value === STEAL)
    );
  } catch (error) {
    void grant.release();
    throw error;
  }
}
