/**
 * Waits for conditions that take several TTLs. It polls slowly, because many cases are waiting at
 * once.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { within } from '#support/waiting.ts';

const STUCK_MS = 120_000;
const POLL_MS_MAX = 300;

export function unlessStuck<T>(promise: Promise<T>, what: string): Promise<T> {
  return within(promise, what, STUCK_MS);
}

/** Polls `find` until it returns a truthy value, and returns that value. */
export async function until<T>(
  find: () => T | false | undefined | Promise<T | false | undefined>,
  what: string,
  patienceMs = STUCK_MS,
): Promise<T> {
  const untilMs = performance.now() + patienceMs;
  for (let pollMs = 10; performance.now() < untilMs; pollMs = Math.min(2 * pollMs, POLL_MS_MAX)) {
    const found = await find();
    if (found) return found;
    await pause(pollMs);
  }
  throw new Error(`waited ${patienceMs} ms for ${what}`);
}
