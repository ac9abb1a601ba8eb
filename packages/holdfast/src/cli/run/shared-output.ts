/**
 * Makes standard output and error safe to share with a child command. Node.js switches a pipe to
 * non-blocking mode on first use. That affects every process on the pipe, and most programs then
 * fail with EAGAIN as soon as it fills up.
 */

/** Forces Node.js to initialize both streams now, and then switches them back to blocking mode. */
export function keepOutputBlocking(): void {
  for (const stream of [process.stdout, process.stderr]) {
    const { _handle } = stream as { _handle?: { setBlocking?(isBlocking: boolean): void } };
    _handle?.setBlocking?.(true);
  }
}
