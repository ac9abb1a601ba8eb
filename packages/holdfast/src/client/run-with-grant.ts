/** Runs work under a lock: acquire, fence, work, release. `run` and the `withLock` of every guard build on it. */
import { abortable } from '../base/abort.ts';
import { refProcess, unrefProcess } from '../base/node/system.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../model/errors.ts';
import type { Fenceable } from '../model/grant.ts';
import { RunningWork } from '../model/nesting.ts';
import { TimeLimit, type TimeLimitOption } from '../model/time-limit.ts';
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

/**
 * What happens while the lock is held. It calls `begin` right before the user's work: until then nothing has changed,
 * so it can be repeated with a newer token. Its result counts, even if the lock was lost.
 */
export type Use<G, T> = (grant: G, begin: () => void) => Promise<T>;

type HoldOptions = WaitOptions & FenceOptions & TimeLimitOption;

/** How often a lock is acquired again after `too-old`. If new tokens stay too old, the engine has lost its history. */
const TOO_OLD_RETRIES = 2;

/** The use of `run`. No guard decides here, so work whose lock was lost has an unknown outcome. Errors: `invalid-argument`. */
export function unguarded<G extends Grant, T>(work: (grant: G) => T | Promise<T>): Use<G, T> {
  checkWork(work);
  return async (grant, begin) => {
    grant.ensureHeld();
    begin();
    const result = await work(grant);
    if (!grant.isDetached) grant.ensureHeld();
    return result;
  };
}

/** Like `tryRunWithGrant`, for an `acquire` that waits. */
export async function runWithGrant<G extends Grant, T, O extends HoldOptions>(
  context: ClientContext,
  acquire: (options: O) => Promise<G>,
  use: Use<G, T>,
  options: O,
): Promise<T> {
  return (await tryRunWithGrant(context, acquire, use, options)).value as T;
}

/** Acquires, fences, uses and releases a grant. The signal of the caller also aborts the signal of the grant. */
export async function tryRunWithGrant<G extends Grant, T, O extends HoldOptions>(
  context: ClientContext,
  acquire: (options: O) => Promise<G | undefined>,
  use: Use<G, T>,
  options: O,
): Promise<TryResult<T>> {
  const guards = options?.guards === undefined ? undefined : checkGuards(options.guards);
  const limit = TimeLimit.of(context.clock, options?.timeLimit);
  const forAcquire =
    guards || limit ? { ...options, guards: undefined, timeLimit: undefined } : options;
  const endWork = context.drain.beginWork();
  try {
    for (let retries = TOO_OLD_RETRIES; ; retries--) {
      const grant = await acquire(forAcquire);
      if (!grant) return { ran: false };
      const { wait, signal } = options;
      let hasBegun = false;
      const begin = (): void => {
        hasBegun = true;
        limit?.start(grant.name);
      };
      const fenceAndUse = async (): Promise<T> => {
        if (guards)
          await withLimits(context, { wait, signal }, (call) => fenceAll(guards, grant, call));
        return await use(grant, begin);
      };
      try {
        return { ran: true, value: await useAndRelease(grant, fenceAndUse, { signal, limit }) };
      } catch (error) {
        if (!hasBegun && retries > 0 && HoldfastError.is(error, 'too-old')) continue;
        await context.closing();
        // The work may have had effects before the loss, which a second call would repeat.
        const isLoss = HoldfastError.is(error, 'grant-lost') || HoldfastError.is(error, 'stale');
        throw hasBegun && isLoss ? withOutcome(error, 'unknown') : error;
      }
    }
  } finally {
    endWork();
  }
}

async function useAndRelease<T>(
  grant: Grant,
  use: () => Promise<T>,
  {
    signal,
    limit,
  }: { readonly signal: AbortSignal | undefined; readonly limit: TimeLimit | undefined },
): Promise<T> {
  const { instrumentation } = grant.context;
  const work = new RunningWork();
  // Keeps the process running, because the work may be waiting for nothing but its signal.
  refProcess();
  grant.onEnd(unrefProcess);
  grant.onEnd(work.end);
  const unlink = grant.abortWith(signal);
  grant.abortWith(limit?.signal);
  try {
    grant.ensureHeld();
    const inSpan = instrumentation ? () => instrumentation.runInHoldSpan(grant, use) : use;
    return await abortable(work.run(grant.claim.keys, inSpan), limit?.signal);
  } finally {
    limit?.cancel();
    unlink();
    await grant.releaseUntil(signal);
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

/** Errors: `invalid-argument`. */
export function checkWork(work: unknown): void {
  if (typeof work === 'function') return;
  const text = 'expected the work, a function, as the first argument, and the options after it';
  throw invalidArgument(text);
}
