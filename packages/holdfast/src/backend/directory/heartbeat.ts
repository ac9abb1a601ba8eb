/**
 * Detects that another process no longer answers. It sends one request at a time. If a request has no answer within the
 * timeout, the process is unresponsive. The timeout is shorter if the process is stopped by a signal, because it cannot
 * answer then. Requests are infrequent, because hundreds of processes may monitor the same process.
 *
 * The timeout counts timer ticks instead of elapsed time. After this process has itself been stopped, its overdue
 * timers fire before it reads the answers that have arrived.
 */
import type { Clock } from '../../base/clock.ts';

const TICKS_MIN = 4;
const TICK_MS_MAX = 125;
const STOPPED_MS = 250;
/** On a busy machine, a process has up to this many times the timeout to answer. */
export const BUSY_FACTOR = 5;

export interface HeartbeatOptions {
  readonly clock: Clock;
  readonly timeoutMs: number;
  /** Whether the other process is stopped by a signal, as far as that can be determined. */
  readonly isStopped?: () => boolean;
  /**
   * How long the other process has waited for a processor so far. Such waiting extends the timeout, because the process
   * is slow rather than unresponsive. `BUSY_FACTOR` limits the extension, because the process may be in an endless
   * loop.
   */
  readonly processorWaitMs?: () => number;
  /** Whether this process cannot afford to wait. The other one then gets the time of a stopped process, and no excuse. */
  readonly isUrgent?: () => boolean;
  /** Sends a request. */
  ask(): Promise<unknown>;
  /** Called once, when a request was refused or had no answer. */
  failed(reason: 'rejected' | 'unresponsive'): void;
}

/** Starts the heartbeat. Returns a function that stops it. */
export function startHeartbeat(options: HeartbeatOptions): () => void {
  const { clock, ask, failed } = options;
  const pauseMs = options.timeoutMs / TICKS_MIN;
  /** The time since the last answer. */
  let quietMs = pauseMs;
  let askedMs = 0;
  let processorWaitMs = 0;
  let isWaiting = false;
  let isOver = false;
  let cancel = (): void => {};
  const stop = (): void => {
    isOver = true;
    cancel();
  };
  const end = (reason: 'rejected' | 'unresponsive'): void => {
    if (isOver) return;
    stop();
    failed(reason);
  };
  const beat = (): void => {
    isWaiting = true;
    askedMs = 0;
    processorWaitMs = options.processorWaitMs?.() ?? 0;
    ask().then(
      () => {
        isWaiting = false;
        quietMs = 0;
      },
      () => end('rejected'),
    );
  };
  const tick = (): void => {
    if (!isWaiting) {
      quietMs += tickMs(options);
      if (quietMs >= pauseMs || options.isUrgent?.() || options.isStopped?.()) beat();
    } else {
      askedMs += tickMs(options);
      const waitedMs = (options.processorWaitMs?.() ?? 0) - processorWaitMs;
      const excusedMs = Math.min(waitedMs, (BUSY_FACTOR - 1) * options.timeoutMs);
      const isOverdue = askedMs >= STOPPED_MS && options.isUrgent?.();
      if (isOverdue || isTimeout(askedMs - excusedMs, options)) end('unresponsive');
    }
    if (!isOver) cancel = clock.wakeAt(clock.now() + tickMs(options), tick, true);
  };
  tick();
  return stop;
}

function tickMs({ timeoutMs }: HeartbeatOptions): number {
  return Math.min(TICK_MS_MAX, timeoutMs / TICKS_MIN);
}

function isTimeout(waitedMs: number, { timeoutMs, isStopped }: HeartbeatOptions): boolean {
  return waitedMs >= timeoutMs || (waitedMs >= STOPPED_MS && isStopped?.() === true);
}
