/** Runs work under a lock: acquire, fence, work, release. */
import { abortable } from '../base/abort.ts';
import { refProcess, unrefProcess } from '../base/node/system.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../model/errors.ts';
import { type Fenceable, TOO_OLD_RETRIES } from '../model/grant.ts';
import type { ClientContext } from './context.ts';
import type { Grant } from './grant.ts';
import { hasTimedOut, type WaitOptions, withLimits } from './limits.ts';

export interface FenceOptions {
  /**
   * Their marks are raised durably before the work starts, so that no earlier holder changes what the work reads.
   * `wait` limits this step, too. `tryRun` gives it 10 s.
   */
  readonly guards?: readonly Fenceable[] | undefined;
}

export type TryResult<T> =
  | { readonly ran: true; readonly value: T }
  | { readonly ran: false; readonly value?: undefined };

/** Like `tryRunWithGrant`, for an `acquire` that waits. */
export async function runWithGrant<G extends Grant, T, O extends WaitOptions & FenceOptions>(
  context: ClientContext,
  acquire: (options: O) => Promise<G>,
  work: (grant: G) => T | Promise<T>,
  options: O,
): Promise<T> {
  return (await tryRunWithGrant(context, acquire, work, options)).value as T;
}

/**
 * Acquires, fences, runs `work`, and releases the grant. Rejects with an unknown outcome if the grant was lost.
 * The signal of the caller also aborts the signal of the grant.
 */
export async function tryRunWithGrant<G extends Grant, T, O extends WaitOptions & FenceOptions>(
  context: ClientContext,
  acquire: (options: O) => Promise<G | undefined>,
  work: (grant: G) => T | Promise<T>,
  options: O,
): Promise<TryResult<T>> {
  checkWork(work);
  const endWork = context.drain.beginWork();
  try {
    const grant = await (options?.guards === undefined
      ? acquire(options)
      : acquireFenced(context, acquire, options));
    if (!grant) return { ran: false };
    return { ran: true, value: await runAndRelease(context, grant, work, options.signal) };
  } finally {
    endWork();
  }
}

async function acquireFenced<G extends Grant, O extends WaitOptions & FenceOptions>(
  context: ClientContext,
  acquire: (options: O) => Promise<G | undefined>,
  options: O,
): Promise<G | undefined> {
  const { wait, signal } = options;
  const guards = checkGuards(options.guards);
  for (let retries = TOO_OLD_RETRIES; ; retries--) {
    const grant = await acquire({ ...options, guards: undefined });
    if (!grant) return undefined;
    try {
      await withLimits(context, { wait, signal }, (call) => fenceAll(guards, grant, call));
      return grant;
    } catch (error) {
      await grant.releaseUntil(signal);
      if (retries === 0 || !HoldfastError.is(error, 'too-old')) throw error;
    }
  }
}

/** A raised mark is no effect of the work, so every failure is `rejected`. */
async function fenceAll(
  guards: readonly Fenceable[],
  grant: Grant,
  call: AbortSignal,
): Promise<void> {
  const { signal } = grant;
  try {
    await abortable(Promise.all(guards.map((guard) => guard.fence(grant, { signal }))), call);
  } catch (error) {
    if (!hasTimedOut(call)) throw withOutcome(error, 'rejected');
    throw new HoldfastError(
      'deadline-exceeded',
      `"${grant.name}": a guard did not raise its mark in time`,
    );
  }
}

function checkGuards(guards: FenceOptions['guards']): readonly Fenceable[] {
  if (Array.isArray(guards) && guards.every((one) => typeof one?.fence === 'function'))
    return guards;
  throw invalidArgument(
    'guards: expected a list of open guards of PostgreSQL, Redis or files; other guards fence inside `guard.enter(grant, work)`',
  );
}

async function runAndRelease<G extends Grant, T>(
  { instrumentation, closing }: ClientContext,
  grant: G,
  work: (grant: G) => T | Promise<T>,
  signal: AbortSignal | undefined,
): Promise<T> {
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
    await grant.releaseUntil(signal);
    if (closing()) await closing();
    // The work may have had effects before the loss, which a second `run` would repeat.
    const isLoss = HoldfastError.is(error, 'grant-lost') || HoldfastError.is(error, 'stale');
    throw hasBegun && isLoss ? withOutcome(error, 'unknown') : error;
  } finally {
    unlink();
  }
  await grant.releaseUntil(signal);
  return result;
}

/** Errors: `invalid-argument`. */
export function checkWork(work: unknown): void {
  if (typeof work === 'function') return;
  const text = 'expected the work, a function, as the first argument, and the options after it';
  throw invalidArgument(text);
}
