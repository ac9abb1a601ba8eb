/**
 * Makes browser tests take turns with tests that create networks. Chromium aborts its requests with
 * ERR_NETWORK_CHANGED whenever the machine gains or loses an address.
 */
import { mkdirSync } from 'node:fs';
import { ProcessLock } from '../../packages/holdfast/src/base/node/process-lock.ts';

const DIRECTORY = new URL('../../.cache/network-lock', import.meta.url).pathname;
/** The longest that another test file may hold the lock. */
export const NETWORK_LOCK_MS = 600_000;

/**
 * Acquires the network lock, and resolves with a function that releases it. Pass it to `beforeAll`.
 */
export async function lockNetwork(): Promise<() => Promise<void>> {
  mkdirSync(DIRECTORY, { recursive: true });
  const lock = new ProcessLock(DIRECTORY);
  const [locked, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const holding = lock.run(() => {
    locked.resolve();
    return released.promise;
  });
  await Promise.race([locked.promise, holding]);
  return async () => {
    released.resolve();
    await holding;
    await lock.close();
  };
}
