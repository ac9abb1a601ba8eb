/** One call for locks of an owner. It takes several steps for each name, which share the caller's limits. */

import { parseDuration } from '../../../model/duration.ts';
import { checkSignal } from '../../../model/options.ts';
import type { ClientContext } from '../../context.ts';
import { type WaitOptions, withLimits } from '../../limits.ts';

export class OwnerCall {
  readonly context: ClientContext;
  readonly #options: WaitOptions;
  /** Absent without a limit, and with a `waitTimeout` of 0, where each step has the usual time for the backend's answer. */
  readonly #untilMs: number | undefined;

  constructor(context: ClientContext, { waitTimeout, signal }: WaitOptions) {
    checkSignal(signal);
    const waitMs = parseDuration(waitTimeout ?? 0, 'waitTimeout');
    this.context = context;
    this.#options = { waitTimeout, signal };
    this.#untilMs = waitMs > 0 ? context.clock.now() + waitMs : undefined;
  }

  /** The limits of the next step. */
  get limits(): WaitOptions {
    if (this.#untilMs === undefined) return this.#options;
    const leftMs = Math.ceil(this.#untilMs - this.context.clock.now());
    return { ...this.#options, waitTimeout: Math.max(leftMs, 1) };
  }

  step<T>(callback: (signal: AbortSignal) => Promise<T>): Promise<T> {
    return withLimits(this.context, this.limits, callback);
  }
}
