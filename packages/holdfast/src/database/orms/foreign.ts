/** Objects that belong to a database client. Only bridges and drivers may look into them. */
import { HoldfastError } from '../../model/errors.ts';

// biome-ignore lint/suspicious/noExplicitAny: clients, transactions and results belong to libraries that are not imported.
export type Foreign = any;

/** Checks the internals that a bridge uses. A path may have dots. Errors: `unsupported`. */
export function requireMembers(library: string, object: Foreign, paths: readonly string[]): void {
  const read = (path: string) => path.split('.').reduce((owner, key) => owner?.[key], object);
  const missing = paths.find((path) => read(path) === undefined);
  if (missing) throw unsuitableLibrary(`${library} has no ${missing}`);
}

/** Throws the error again. A `TypeError` at the opening means that an internal has changed. */
export function explainTypeError(error: unknown): never {
  throw error instanceof TypeError ? unsuitableLibrary(error.message, error) : error;
}

export function unsuitableLibrary(reason: string, cause?: unknown): HoldfastError {
  const text = `the guard cannot work with this client, because ${reason}. Use a tested version (docs/reference/clients.md), and check the libraries that patch it`;
  return new HoldfastError('unsupported', text, { cause });
}
