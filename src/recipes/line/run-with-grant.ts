/** Runs work under a grant, and releases the grant afterwards. */
import { refProcess, unrefProcess } from '../../base/node/system.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import type { ClientContext } from '../call/context.ts';
import type { Grant } from '../grant.ts';

/**
 * Acquires, runs `work`, and releases the grant. Rejects with an unknown outcome if the grant was lost or the release fails. The
 * signal of the caller also aborts the signal of the grant.
 */
export async function runWithGrant<G extends Grant, T>(
  { instrumentation, closing }: Pick<ClientContext, 'instrumentation' | 'closing'>,
  acquire: () => Promise<G>,
  work: (grant: G) => T | Promise<T>,
  signal?: AbortSignal,
): Promise<T> {
  checkWork(work);
  const grant = await acquire();
  // Keeps the process running, because the work may be waiting for nothing but its signal.
  refProcess();
  grant.onEnd(unrefProcess);
  const unlink = grant.abortWith(signal);
  let result: T;
  let hasBegun = false;
  try {
    grant.ensureHeld();
    hasBegun = true;
    result = await (instrumentation
      ? instrumentation.runInHoldSpan(grant, () => work(grant))
      : work(grant));
    if (!grant.isDetached) grant.ensureHeld();
  } catch (error) {
    // The error of the work takes precedence. If the release fails as well, the session repeats it.
    await grant.releaseUntil(signal).catch(() => {});
    if (closing()) await closing();
    // The work may have had effects before the loss, which a second `run` would repeat.
    const isLoss = HoldfastError.is(error, 'grant-lost') || HoldfastError.is(error, 'stale');
    throw hasBegun && isLoss ? withOutcome(error, 'unknown') : error;
  } finally {
    unlink();
  }
  try {
    await grant.releaseUntil(signal);
  } catch (error) {
    throw withOutcome(error, 'unknown');
  }
  return result;
}

/** Errors: `invalid-argument`. */
export function checkWork(work: unknown): void {
  if (typeof work === 'function') return;
  const text = 'expected the work, a function, as the first argument, and the options after it';
  throw invalidArgument(text);
}
