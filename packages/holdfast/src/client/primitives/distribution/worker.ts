/** Runs a distribution's callback for one name in a loop, acquiring the lock again each time. */
import { onAbort } from '../../../base/abort.ts';
import { sleep } from '../../../base/clock.ts';
import { errorMessage } from '../../../model/errors.ts';
import type { ClientContext } from '../../context.ts';
import { Grant } from '../../grant.ts';
import { DISTRIBUTION_VALUE } from '../../report/describe-queue.ts';
import { isStopError, LATE_CALLBACK_MS } from '../../stopping.ts';
import { type GuardsOption, type LockTerms, runWithLock, type TtlOptions } from '../lockable.ts';

export interface WorkerSettings extends TtlOptions, GuardsOption {
  readonly restartDelayMs: number;
  readonly stopTimeoutMs: number | undefined;
}

interface Worker extends WorkerSettings {
  readonly distribution: string;
  readonly lock: string;
  readonly callback: (grant: Grant) => unknown;
  readonly signal: AbortSignal;
}

/**
 * Resolves once the worker's signal has aborted and its lock is released or lost. It never rejects.
 */
export async function runWorker(context: ClientContext, worker: Worker): Promise<void> {
  const { clock, random } = context;
  const { signal, restartDelayMs } = worker;
  while (!signal.aborted) {
    await runOnce(context, worker);
    // Add jitter so that names that failed together don't all restart together.
    await sleep(clock, restartDelayMs * (1 + random.next() / 4), signal).catch(() => {});
  }
}

/**
 * Resolves when the lock is released or lost, even if the callback is still running. No other
 * replica requests this name, so a hung callback must not block the restart.
 */
async function runOnce(context: ClientContext, worker: Worker): Promise<void> {
  const { distribution, lock, ttl, guards, signal } = worker;
  const terms: LockTerms<Grant> = {
    kind: 'lock',
    names: [lock],
    mode: 'exclusive',
    value: DISTRIBUTION_VALUE,
    toGrant: (init) => new Grant(init),
  };
  const ended = Promise.withResolvers<Grant | undefined>();
  let hasStarted = false;
  const callback = async (grant: Grant): Promise<void> => {
    hasStarted = true;
    grant.onEnd(() => ended.resolve(grant));
    if (!grant.signal.aborted) await superviseCallback(grant, worker);
  };
  const options = { ttl, guards, signal };
  runWithLock(context, terms, { task: { callback }, options }).catch((error) => {
    ended.resolve(undefined);
    if (hasStarted || signal.aborted || context.closing()) return;
    context.log('error', `Can't start the callback for "${lock}": ${errorMessage(error)}`, {
      distribution,
      name: lock,
      error,
    });
  });
  const grant = await ended.promise;
  // This only waits for the backend to confirm a release that's already underway. We don't release
  // a lost lock, so that its callback still has time to stop.
  if (grant?.lossReason === 'released') await grant.release();
}

/** Runs the callback, logs its errors, and checks that it stops after its signal aborts. */
async function superviseCallback(
  grant: Grant,
  { distribution, callback, stopTimeoutMs }: Worker,
): Promise<void> {
  const { name, signal } = grant;
  const { clock, log } = grant.context;
  const onLate = (): void => {
    if (stopTimeoutMs !== undefined && grant.held) void grant.release();
    const effect = grant.held
      ? 'keeps its lock. Set `stopTimeout` to limit how long'
      : 'no longer holds its lock';
    log(
      'error',
      `The callback for "${name}" is still running after its signal aborted, and ${effect}.`,
      {
        distribution,
        name,
      },
    );
  };
  let cancel = onAbort(signal, () => {
    cancel = clock.wakeAt(clock.now() + (stopTimeoutMs ?? LATE_CALLBACK_MS), onLate, true);
  });
  try {
    await callback(grant);
  } catch (error) {
    if (signal.aborted && isStopError(error, signal)) return;
    log('error', `The callback for "${name}" failed: ${errorMessage(error)}`, {
      distribution,
      name,
      error,
    });
  } finally {
    cancel();
  }
}
