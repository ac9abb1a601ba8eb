/**
 * An interprocess lock for Windows, implemented by opening a file with sharing disabled. Nobody
 * else can open the file until the holder closes it or exits.
 */
import { closeSync, constants, openSync } from 'node:fs';
import { type Clock, sleep } from '../clock.ts';

/** A documented libuv flag that Node.js passes through but doesn't export. */
const UV_FS_O_EXLOCK = 0x1000_0000;
const RETRY_MS = 2;
/**
 * How long to let an earlier waiter go first. The wait is limited in case that waiter is paused.
 */
const YIELD_MS = 50;

/**
 * Waits for the lock unless `signal` aborts, and returns the file descriptor that holds it. The
 * first waiter locks a second file, which stops a busy holder from reacquiring the lock before that
 * waiter gets a chance.
 */
export async function lockFile(path: string, clock: Clock, signal?: AbortSignal): Promise<number> {
  const yieldUntilMs = clock.now() + YIELD_MS;
  let firstPlace: number | undefined;
  try {
    for (;;) {
      signal?.throwIfAborted();
      firstPlace ??= openExclusive(`${path}-waiter`);
      const canTry = firstPlace !== undefined || clock.now() >= yieldUntilMs;
      const fd = canTry ? openExclusive(path) : undefined;
      if (fd !== undefined) return fd;
      await sleep(clock, RETRY_MS, signal);
    }
  } finally {
    if (firstPlace !== undefined) closeSync(firstPlace);
  }
}

/**
 * Throws if a file that we locked can still be opened. Runtimes without libuv may ignore the flag.
 */
export function ensureLocked(path: string): void {
  const fd = openExclusive(path);
  if (fd === undefined) return;
  closeSync(fd);
  throw new Error("This runtime can't lock files on Windows. Use Node.js instead.");
}

/** Returns undefined if the file is open elsewhere. */
function openExclusive(path: string): number | undefined {
  try {
    return openSync(path, constants.O_RDWR | constants.O_CREAT | UV_FS_O_EXLOCK);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EBUSY') return undefined;
    throw error;
  }
}
