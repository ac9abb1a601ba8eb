/** Polls a page's data while its browser tab is visible. */
import { useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import type { HoldfastError } from '../../holdfast/src/model/errors.ts';
import { visible } from './clock.ts';
import { repeatUntilAborted } from './timers.ts';

/** Between an answer and the next request. */
const PAUSE_MS = 3_000;

/** For pages that people watch while a job runs. */
export const FAST_POLL_MS = 1_000;

export interface Polled<T> {
  /** The latest answer, kept when a newer request fails. */
  readonly answer: T | undefined;
  readonly error: HoldfastError | undefined;
}

/** Starts again when a value in `dependencies` changes. */
export function usePolling<T>(
  request: (signal: AbortSignal) => Promise<T>,
  dependencies: readonly unknown[] = [],
  pauseMs = PAUSE_MS,
): Polled<T> {
  const polled = useSignal<Polled<T>>({ answer: undefined, error: undefined });
  useEffect(() => {
    if (!visible.value) return;
    const controller = new AbortController();
    const attempt = async (): Promise<void> => {
      const answer = await request(controller.signal);
      if (!controller.signal.aborted) polled.value = { answer, error: undefined };
    };
    void repeatUntilAborted(controller.signal, attempt, {
      onError: (error) => {
        polled.value = { answer: polled.value.answer, error };
      },
      pauseMs,
    });
    return () => controller.abort();
  }, [...dependencies, visible.value]);
  return polled.value;
}
