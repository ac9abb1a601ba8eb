/** Polls a page's data while its browser tab is visible. */
import { useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import type { HoldfastError } from '../../holdfast/src/model/errors.ts';
import { visible } from './clock.ts';
import { repeatUntilAborted } from './timers.ts';

/** How long to wait after a response before sending the next request. */
const PAUSE_MS = 3_000;

/** A shorter polling interval, for pages that people watch while a job runs. */
export const FAST_POLL_MS = 1_000;

export interface Polled<T> {
  /** The latest successful response. It's kept even if a later request fails. */
  readonly response: T | undefined;
  readonly error: HoldfastError | undefined;
}

/** Sends a request repeatedly, and starts over whenever a value in `dependencies` changes. */
export function usePolling<T>(
  request: (signal: AbortSignal) => Promise<T>,
  dependencies: readonly unknown[] = [],
  pauseMs = PAUSE_MS,
): Polled<T> {
  const polled = useSignal<Polled<T>>({ response: undefined, error: undefined });
  useEffect(() => {
    if (!visible.value) return;
    const controller = new AbortController();
    const attempt = async (): Promise<void> => {
      const response = await request(controller.signal);
      if (!controller.signal.aborted) polled.value = { response, error: undefined };
    };
    void repeatUntilAborted(controller.signal, attempt, {
      onError: (error) => {
        polled.value = { response: polled.value.response, error };
      },
      pauseMs,
    });
    return () => controller.abort();
  }, [...dependencies, visible.value]);
  return polled.value;
}
