/**
 * Detects when another process stops responding. The heartbeat sends one request at a time, and
 * reports the process as unresponsive if a request times out. The timeout is shorter for a process
 * that's stopped by a signal, since it can't respond anyway. Requests are infrequent, because
 * hundreds of processes may be monitoring the same one.
 *
 * The timeout counts timer ticks instead of elapsed time. If this process is itself paused, its
 * overdue timers fire before it reads the responses that arrived, which would look like a timeout.
 */
import type { Clock } from '../../base/clock.ts';

const TICKS_MIN = 4;
const TICK_MS_MAX = 125;
const STOPPED_MS = 250;
/** On a busy machine, the timeout can be extended by up to this factor. */
export const BUSY_FACTOR = 5;

export interface HeartbeatOptions {
  readonly clock: Clock;
  readonly timeoutMs: number;
  /** Returns whether the other process is known to be stopped by a signal. */
  readonly isStopped?: () => boolean;
  /**
   * Returns the total time that the other process has spent waiting for a CPU. That time extends
   * the timeout, because the process is just slow. `BUSY_FACTOR` caps the extension in case the
   * process is in an infinite loop.
   */
  readonly processorWaitMs?: () => number;
  /**
   * Returns whether this process can't afford to wait. If so, the other process gets the same short
   * timeout as a stopped process, with no extension.
   */
  readonly isUrgent?: () => boolean;
  ask(): Promise<unknown>;
  /** Called once, when a request is rejected or times out. */
  failed(reason: 'rejected' | 'unresponsive'): void;
}

/** Starts the heartbeat. Returns a function that stops it. */
export function startHeartbeat(options: HeartbeatOptions): () => void {
  const { clock, ask, failed } = options;
  const pauseMs = options.timeoutMs / TICKS_MIN;
  /** Time since the last response. */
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
