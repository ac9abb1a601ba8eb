/** Retries the first request, because the database may be starting along with the application. */
import { backoff } from '../../base/backoff.ts';
import type { Clock } from '../../base/clock.ts';
import { refProcess, unrefProcess } from '../../base/node/system.ts';
import type { Random } from '../../base/random.ts';
import { abortError, type HoldfastError } from '../../model/errors.ts';
import { isTransient, type OnRetry } from '../contract.ts';

const OPEN_MS_MAX = 10_000;

interface Opening {
  readonly clock: Clock;
  readonly random: Random;
  readonly signal: AbortSignal | undefined;
  readonly onRetry: OnRetry | undefined;
}

export async function makeFirstContact<T>(
  ask: () => Promise<T>,
  { clock, random, signal, onRetry }: Opening,
): Promise<T> {
  const endMs = clock.now() + OPEN_MS_MAX;
  for (let attempt = 0; ; attempt++) {
    refProcess();
    try {
      if (attempt > 0) await backoff({ clock, random }, attempt - 1, 250, signal);
      return await ask();
    } catch (error) {
      if (signal?.aborted) throw abortError(signal, 'rejected');
      if (!isTransient(error) || clock.now() >= endMs) throw error;
      onRetry?.(error as HoldfastError);
    } finally {
      unrefProcess();
    }
  }
}
