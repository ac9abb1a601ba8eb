/**
 * Node.js doesn't support Unix sockets on Windows, and would report a misleading permission or
 * missing-file error.
 */
import { HoldfastError } from 'holdfast';

/** Errors: `unsupported`. */
export function ensureUnixSockets(): void {
  if (process.platform !== 'win32') return;
  throw new HoldfastError(
    'unsupported',
    "Unix sockets aren't supported on Windows. Use HOST:PORT instead.",
  );
}
