/**
 * Standard output and error, while they are shared with a command. Node.js makes a pipe non-blocking when it first uses it.
 * That applies to all processes on the pipe, and most programs then fail with EAGAIN as soon as the pipe is full.
 */
import { write } from 'node:fs';

/**
 * Makes Node.js set up both streams now, and makes them blocking again. From then on, a write to a full pipe blocks.
 */
export function keepOutputBlocking(): void {
  for (const stream of [process.stdout, process.stderr]) {
    const { _handle } = stream as { _handle?: { setBlocking?(isBlocking: boolean): void } };
    _handle?.setBlocking?.(true);
  }
}

let printed = Promise.resolve();

/** Prints a line to standard error in another thread, so that a full pipe does not delay the renewal of locks. */
export function printInBackground(line: string): void {
  printed = printed.then(() => new Promise((resolve) => write(2, `${line}\n`, () => resolve())));
}
