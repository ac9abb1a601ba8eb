/**
 * Handles busy files on Windows, which can't replace a file that's open, even by a reader or a
 * virus scanner.
 */
import { sleep } from '../clock.ts';
import { realClock } from './system.ts';

const BUSY_MS_MAX = 2_000;
const RETRY_MS = 10;

/** Returns whether the error could mean that the file is open. Permission errors look the same. */
export function isBusy(error: unknown): boolean {
  const { code } = error as NodeJS.ErrnoException;
  return process.platform === 'win32' && (code === 'EPERM' || code === 'EBUSY');
}

/** Briefly retries a file operation while the file is open elsewhere. */
export async function retryWhileBusy(change: () => unknown): Promise<void> {
  const untilMs = realClock.now() + BUSY_MS_MAX;
  for (;;) {
    try {
      await change();
      return;
    } catch (error) {
      if (!isBusy(error) || realClock.now() >= untilMs) throw error;
    }
    await sleep(realClock, RETRY_MS);
  }
}
