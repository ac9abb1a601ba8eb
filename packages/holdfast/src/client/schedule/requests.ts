/**
 * Tracks the ticks that this process has requested with `run`, until they end. The process starts them even while it is
 * stopping.
 */
import { mayStart, type OpenTick, type ScheduleState } from './state.ts';

interface Request {
  /** The moment of the tick. Undefined until it was added. */
  atMs: number | undefined;
}

export class Requests {
  readonly #requests = new Set<Request>();

  /** Returns functions to call when the tick was added, and at its end. */
  begin(): { readonly onAdded: (atMs: number) => void; readonly end: () => void } {
    const request: Request = { atMs: undefined };
    this.#requests.add(request);
    return {
      onAdded: (atMs) => {
        request.atMs = atMs;
      },
      end: () => this.#requests.delete(request),
    };
  }

  /** Whether a tick was asked for, and has not started. */
  includes(tick: OpenTick): boolean {
    return tick.attempts === 0 && [...this.#requests].some(({ atMs }) => atMs === tick.atMs);
  }

  /** Whether all requested ticks have started, except those that a pause holds back. */
  areStarted(state: ScheduleState | undefined): boolean {
    const isAdding = [...this.#requests].some(({ atMs }) => atMs === undefined);
    return !isAdding && !state?.open.some((tick) => this.includes(tick) && mayStart(state, tick));
  }
}
