/**
 * Helpers that wait for a condition in tests. Real time only limits the wait, and never decides
 * whether a result is correct. A hang becomes a failure with a description.
 */
import { sleep } from '../base/clock.ts';
import { systemClock } from '../base/node/system.ts';

const PATIENCE_MS = 15_000;

/** Resolves when `condition` is true. Checks it again after each turn of the event loop. */
export async function eventually(
  condition: () => boolean | Promise<boolean>,
  what: string,
  patienceMs: number = PATIENCE_MS,
): Promise<void> {
  const giveUpAt = systemClock.now() + patienceMs;
  for (let attempts = 0; !(await condition()); attempts++) {
    if (systemClock.now() > giveUpAt)
      throw new Error(`Timed out after ${patienceMs} ms waiting for ${what}.`);
    await sleep(systemClock, attempts < 20 ? 0 : 10);
  }
}

/** Settles like `promise`, or fails after `patienceMs`. */
export function within<T>(
  promise: Promise<T>,
  what: string,
  patienceMs: number = PATIENCE_MS,
): Promise<T> {
  return new Promise((resolve, reject) => {
    const cancel = systemClock.wakeAt(systemClock.now() + patienceMs, () =>
      reject(new Error(`Timed out after ${patienceMs} ms waiting for ${what}.`)),
    );
    promise.then(resolve, reject).finally(cancel);
  });
}
