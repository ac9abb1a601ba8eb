/** Runs the work for one name of a distribution, again and again, each time under a new grant. */
import { onAbort } from '../../../base/abort.ts';
import { sleep } from '../../../base/clock.ts';
import { deferred } from '../../../base/deferred.ts';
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

/** Resolves when the worker's signal has aborted, and its lock is released or lost. Never rejects. */
export async function runWorker(context: ClientContext, worker: Worker): Promise<void> {
  const { clock, random } = context;
  const { signal, restartDelayMs } = worker;
  while (!signal.aborted) {
    await runOnce(context, worker);
    // The jitter separates names that have failed together.
    await sleep(clock, restartDelayMs * (1 + random.next() / 4), signal).catch(() => {});
  }
}

/** Ends with the grant, even if the work goes on. No other replica asks for the name, so hung work must not block it. */
async function runOnce(context: ClientContext, worker: Worker): Promise<void> {
  const { distribution, lock, ttl, guards, signal } = worker;
  const terms: LockTerms<Grant> = {
    kind: 'lock',
    names: [lock],
    mode: 'exclusive',
    value: DISTRIBUTION_VALUE,
    toGrant: (init) => new Grant(init),
  };
  const ended = deferred<Grant | undefined>();
  let hasBegun = false;
  const callback = async (grant: Grant): Promise<void> => {
    hasBegun = true;
    grant.onEnd(() => ended.resolve(grant));
    if (!grant.signal.aborted) await superviseCallback(grant, worker);
  };
  const options = { ttl, guards, signal };
  runWithLock(context, terms, { task: { callback }, options }).catch((error) => {
    ended.resolve(undefined);
    if (hasBegun || signal.aborted || context.closing()) return;
    context.log('error', `"${lock}": cannot start: ${errorMessage(error)}`, {
      distribution,
      name: lock,
      error,
    });
  });
  const grant = await ended.promise;
  // This only waits for the backend's answer. A lost grant is not released, so its work keeps its time to stop.
  if (grant?.lossReason === 'released') await grant.release();
}

/** Runs the work, logs its failure, and watches that it ends after its signal. */
async function superviseCallback(
  grant: Grant,
  { distribution, callback, stopTimeoutMs }: Worker,
): Promise<void> {
  const { name, signal } = grant;
  const { clock, log } = grant.context;
  const onLate = (): void => {
    if (stopTimeoutMs !== undefined && grant.held) void grant.release();
    const effect = grant.held ? 'keeps its lock; set `stopTimeout` to limit that' : 'has no lock';
    log('error', `"${name}": the work goes on after its signal, and ${effect}`, {
      distribution,
      name,
    });
  };
  let cancel = onAbort(signal, () => {
    cancel = clock.wakeAt(clock.now() + (stopTimeoutMs ?? LATE_CALLBACK_MS), onLate, true);
  });
  try {
    await callback(grant);
  } catch (error) {
    if (signal.aborted && isStopError(error, signal)) return;
    log('error', `"${name}": the work failed: ${errorMessage(error)}`, {
      distribution,
      name,
      error,
    });
  } finally {
    cancel();
  }
}
