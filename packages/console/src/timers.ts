/** Helpers for throttling calls, and for polling until a signal aborts. */
import { HoldfastError } from '../../holdfast/src/model/errors.ts';

/** The least time between two redraws. */
const REDRAW_MS = 100;
/** Before the next attempt. */
const PAUSE_MS = 1_000;

export interface Throttled {
  /** Makes one call soon, however often this is called until then. */
  schedule(): void;
  cancel(): void;
}

export function throttle(call: () => void): Throttled {
  let due: ReturnType<typeof setTimeout> | undefined;
  return {
    schedule: () => {
      due ??= setTimeout(() => {
        due = undefined;
        call();
      }, REDRAW_MS);
    },
    cancel: () => clearTimeout(due),
  };
}

export interface RepeatOptions {
  readonly onError?: (error: HoldfastError) => void;
  /** Between two attempts. */
  readonly pauseMs?: number;
}

/** Repeats `attempt` until `stop` aborts or the server refuses it for lack of permission. */
export async function repeatUntilAborted(
  stop: AbortSignal,
  attempt: () => Promise<void>,
  { onError = () => {}, pauseMs = PAUSE_MS }: RepeatOptions = {},
): Promise<void> {
  while (!stop.aborted) {
    try {
      await attempt();
    } catch (error) {
      if (stop.aborted) return;
      const found = HoldfastError.from(error);
      onError(found);
      if (isPermanent(found)) return;
    }
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
}

/** The same request of the same user would be refused again. */
function isPermanent({ code }: HoldfastError): boolean {
  return code === 'permission-denied' || code === 'unauthenticated';
}
