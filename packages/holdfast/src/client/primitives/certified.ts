/**
 * Has witnesses certify a lock after the backend grants it. The backend's only role is to keep
 * clients from asking the witnesses at the same time.
 */
import { waitAtMost } from '../../base/clock.ts';
import type { Certification, Witnesses } from '../../model/certification.ts';
import { HoldfastError } from '../../model/errors.ts';
import { acquire, type LockRequestParams } from '../acquire.ts';
import type { ClientContext } from '../context.ts';
import { hasTimedOut } from '../limits.ts';
import { retryLogger } from '../log.ts';
import { CONFIRMATION_MS } from '../session/requests.ts';
import type { OwnLockRequest } from '../session/session.ts';

/** Like `acquire`, but also gets a lease from the witnesses. */
export async function acquireCertified(
  context: ClientContext,
  { witnesses, ...request }: LockRequestParams & { readonly witnesses: Witnesses },
  signal: AbortSignal,
): Promise<{ readonly lockRequest?: OwnLockRequest; readonly certification?: Certification }> {
  const { clock, log } = context;
  const { name, names, wait } = request;
  const logRetry = retryLogger(clock, log, `Waiting for the witnesses to certify "${name}"`);
  let rejection: HoldfastError | undefined;
  const onRetry = (error: HoldfastError): void => {
    rejection = error;
    logRetry(error);
  };
  const onAttempt = (lease: Certification): void => context.sessions.releaseAtClose(lease);
  for (;;) {
    const lockRequest = await acquire(context, request, signal);
    if (!lockRequest) return {};
    const { session } = lockRequest;
    const giveBack = () => waitAtMost(clock, CONFIRMATION_MS, session.release(lockRequest));
    const certification = await witnesses
      .certify({ lock: names[0]!, ttlMs: session.ttlMs, wait, onAttempt, onRetry }, signal)
      .catch(async (error) => {
        await giveBack();
        throw hasTimedOut(signal) ? notCertifiedError(name, rejection) : error;
      });
    // Recheck the lease and the lock, because the process may have been paused since it got them.
    if (certification?.isLive && session.alive && !lockRequest.loss)
      return { lockRequest, certification };
    await certification?.release();
    await giveBack();
    if (!certification) return {};
  }
}

function notCertifiedError(name: string, cause: HoldfastError | undefined): HoldfastError {
  const text = `"${name}" was not certified in time: ${cause?.message ?? "The witnesses didn't respond."}`;
  return new HoldfastError(cause?.code === 'stale-token' ? 'not-acquired' : 'unavailable', text, {
    cause,
  });
}
