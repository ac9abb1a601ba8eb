/** What `client.schedule` returns. `runner.ts` implements it. */
import { abortable } from '../../base/abort.ts';
import { HoldfastError, withOutcome } from '../../model/errors.ts';
import type { ClientContext } from '../context.ts';
import type { WaitOptions } from '../limits.ts';
import { hasTimedOut, withLimits } from '../limits.ts';
import type { TickReport } from './state.ts';

/** A schedule of this process. */
export interface Schedule {
  readonly name: string;
  /**
   * Runs a tick now, in any process with this schedule. Resolves with the report when it has ended. Do not await it in the
   * work itself. Errors: `job-failed`. A time limit ends the wait, but not the tick.
   */
  run(options?: WaitOptions): Promise<TickReport>;
  /**
   * Stops starting ticks in this process. Ticks that were requested with `run` still start. Resolves when they have started,
   * and all running attempts have ended. Another process repeats failed attempts. A time limit or a signal ends the wait, but
   * not the attempts. Work that stops its own schedule must not await this call.
   */
  stop(options?: WaitOptions): Promise<void>;
}

/** Waits for `stopping`, until the caller's time limit or signal ends the wait. After the client has closed, there is nothing to wait for. */
export function waitForStop(
  context: ClientContext,
  name: string,
  stopping: Promise<void>,
  options: WaitOptions | undefined,
): Promise<void> {
  if (options === undefined || context.closing()) return stopping;
  return withLimits(context, options, async (signal) => {
    try {
      await abortable(stopping, signal);
    } catch (error) {
      if (!hasTimedOut(signal)) throw withOutcome(error, 'unknown');
      const text = `"${name}" is stopped, but some of its ticks still run, or are not recorded`;
      throw new HoldfastError('deadline-exceeded', text, { outcome: 'unknown' });
    }
  });
}
