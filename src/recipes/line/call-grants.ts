/**
 * Remembers which grants the current call holds. `run` stores its grant in the async context of the work, so
 * that a lock can distinguish a nested call of its holder from another task of the process.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { refProcess, unrefProcess } from '../../base/node/system.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import type { ClientContext } from '../call/context.ts';
import type { Grant } from '../grant.ts';
import type { Line } from './line.ts';

/**
 * A call of `run`. Its work may schedule the next run, which inherits the async context. So the grant is
 * removed at the end, because otherwise each run would keep the grants of all earlier ones in memory.
 */
interface Run {
  grant: Grant | undefined;
}

/** The current call of `run` and those around it, innermost first. */
const RUNS = new AsyncLocalStorage<readonly Run[]>();

/** The grants on the lock of this line that the current call holds. */
export function grantsOfCall({
  session,
  lockPrefix,
}: Pick<Line, 'session' | 'lockPrefix'>): Grant[] {
  const found: Grant[] = [];
  for (const { grant } of RUNS.getStore() ?? []) {
    if (!grant?.held || !grant.lockPrefixes.includes(lockPrefix)) continue;
    if (grant.session.authority.engine === session.authority.engine) found.push(grant);
  }
  return found;
}

/** Whether the present call is part of the work under this grant. */
export function isInWorkOf(grant: Grant): boolean {
  return RUNS.getStore()?.some((run) => run.grant === grant) === true;
}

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
  const run: Run = { grant };
  const outer = RUNS.getStore()?.filter((one) => one.grant) ?? [];
  let result: T;
  let hasBegun = false;
  try {
    grant.ensureHeld();
    hasBegun = true;
    result = await RUNS.run([run, ...outer], () =>
      instrumentation ? instrumentation.runInHoldSpan(grant, () => work(grant)) : work(grant),
    );
    if (!grant.isDetached) grant.ensureHeld();
  } catch (error) {
    // The error of the work takes precedence. If the release fails as well, the session repeats it.
    await grant.releaseUntil(signal).catch(() => {});
    if (closing()) await closing();
    // The work may have had effects before the loss, which a second `run` would repeat.
    const isLoss = HoldfastError.is(error, 'grant-lost') || HoldfastError.is(error, 'stale');
    throw hasBegun && isLoss ? withOutcome(error, 'unknown') : error;
  } finally {
    run.grant = undefined;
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
