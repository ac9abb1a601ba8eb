/**
 * An `ownedLocks` call takes several steps for each name. This shares the caller's timeout and
 * signal across all of them.
 */

import { parseDuration } from '../../../model/duration.ts';
import { checkSignal } from '../../../model/options.ts';
import type { ClientContext } from '../../context.ts';
import { type WaitOptions, withLimits } from '../../limits.ts';

export class OwnerCall {
  readonly context: ClientContext;
  readonly #options: WaitOptions;
  /**
   * The call's deadline. It isn't set if `waitTimeout` is missing or 0. With 0, each step gets the
   * usual time for the backend to respond.
   */
  readonly #untilMs: number | undefined;

  constructor(context: ClientContext, { waitTimeout, signal }: WaitOptions) {
    checkSignal(signal);
    const waitMs = parseDuration(waitTimeout ?? 0, 'waitTimeout');
    this.context = context;
    this.#options = { waitTimeout, signal };
    this.#untilMs = waitMs > 0 ? context.clock.now() + waitMs : undefined;
  }

  /** The remaining timeout and the signal for the next step. */
  get limits(): WaitOptions {
    if (this.#untilMs === undefined) return this.#options;
    const leftMs = Math.ceil(this.#untilMs - this.context.clock.now());
    return { ...this.#options, waitTimeout: Math.max(leftMs, 1) };
  }

  step<T>(callback: (signal: AbortSignal) => Promise<T>): Promise<T> {
    return withLimits(this.context, this.limits, callback);
  }
}
