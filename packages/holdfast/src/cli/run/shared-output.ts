/**
 * Standard output and error, while they are shared with a command. Node.js makes a pipe non-blocking when it first uses it.
 * That applies to all processes on the pipe, and most programs then fail with EAGAIN as soon as the pipe is full.
 */

/**
 * Makes Node.js set up both streams now, and makes them blocking again. From then on, a write to a full pipe blocks.
 */
export function keepOutputBlocking(): void {
  for (const stream of [process.stdout, process.stderr]) {
    const { _handle } = stream as { _handle?: { setBlocking?(isBlocking: boolean): void } };
    _handle?.setBlocking?.(true);
  }
}
