/**
 * Acquires a Web Lock. Requests can't jump the queue, because tokens must increase from one holder
 * to the next. A `steal` request therefore joins at the end and forcibly releases each holder ahead
 * of it. Any waiter whose turn comes in the meantime rejoins the queue behind it.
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

/** The value that marks a lock request as a steal. */
const STEAL = 'steal';

/**
 * Calls `onQueued` if the request has to wait. With `ifAvailable`, it returns `undefined` instead
 * of waiting.
 */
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
  return new DOMException(`The lock "${name}" was stolen.`, 'AbortError');
}

async function breakOlder(
  context: ClientContext,
  lockRequest: OwnLockRequest,
  signal: AbortSignal,
): Promise<void> {
  const name = lockRequest.names[0]!;
  for await (const _ of context.reader.followHolders(name, signal)) {
    // Read the queue, because the stream doesn't include transaction locks.
    const { holders } = await context.reader.queue(name, signal);
    const older = holders.filter(({ token }) => token < lockRequest.token);
    await Promise.all(
      older.map((one) => breakHold(context, { ...one, name, reason: STEAL }, signal)),
    );
  }
}

/**
 * Whether a `steal` request has taken this lock or is about to. If the check fails, the lock is
 * released.
 */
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
