/** Helpers for throttling calls, and for polling until a signal aborts. */
import { HoldfastError } from '../../holdfast/src/model/errors.ts';

/** The minimum time between two redraws. */
const REDRAW_MS = 100;
/** The default delay between attempts. */
const PAUSE_MS = 1_000;

export interface Throttled {
  /** Schedules the throttled call, unless one is already scheduled. */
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
  /** How long to wait between attempts. */
  readonly pauseMs?: number;
}

/** Repeats `attempt` until `stop` aborts, or until the server denies access. */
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

/** Retrying doesn't help if the user isn't logged in or doesn't have permission. */
function isPermanent({ code }: HoldfastError): boolean {
  return code === 'permission-denied' || code === 'unauthenticated';
}
