/** Lets witnesses certify a lock that the backend has granted. The backend only keeps holders from asking at the same time. */
import { waitAtMost } from '../../base/clock.ts';
import type { Certification, Witnesses } from '../../model/certification.ts';
import { HoldfastError } from '../../model/errors.ts';
import { acquire, type ClaimRequest } from '../acquire.ts';
import type { ClientContext } from '../context.ts';
import { hasTimedOut } from '../limits.ts';
import { retryLogger } from '../log.ts';
import { CONFIRMATION_MS } from '../session/requests.ts';
import type { OwnClaim } from '../session/session.ts';

/** Like `acquire`. */
export async function acquireCertified(
  context: ClientContext,
  { witnesses, ...request }: ClaimRequest & { readonly witnesses: Witnesses },
  signal: AbortSignal,
): Promise<{ readonly claim?: OwnClaim; readonly certification?: Certification }> {
  const { clock, log } = context;
  const { name, names, wait } = request;
  const logRetry = retryLogger(clock, log, `waiting for the witnesses of "${name}"`);
  let rejection: HoldfastError | undefined;
  const onRetry = (error: HoldfastError): void => {
    rejection = error;
    logRetry(error);
  };
  const onAttempt = (lease: Certification): void => context.sessions.releaseAtClose(lease);
  for (;;) {
    const claim = await acquire(context, request, signal);
    if (!claim) return {};
    const { session } = claim;
    const giveBack = () => waitAtMost(clock, CONFIRMATION_MS, session.release(claim));
    const certification = await witnesses
      .certify({ lock: names[0]!, ttlMs: session.ttlMs, wait, onAttempt, onRetry }, signal)
      .catch(async (error) => {
        await giveBack();
        throw hasTimedOut(signal) ? notCertifiedError(name, rejection) : error;
      });
    // The process may have been paused meanwhile.
    if (certification?.isLive && session.alive && !claim.loss) return { claim, certification };
    await certification?.release();
    await giveBack();
    if (!certification) return {};
  }
}

function notCertifiedError(name: string, cause: HoldfastError | undefined): HoldfastError {
  const text = `"${name}" was not certified in time: ${cause?.message ?? 'the witnesses have not answered'}`;
  return new HoldfastError(cause?.code === 'stale-token' ? 'not-acquired' : 'unavailable', text, {
    cause,
  });
}
