/**
 * Helpers for untyped objects that belong to a database client. Only bridges and drivers should
 * inspect those objects.
 */
import { HoldfastError } from '../../model/errors.ts';

// biome-ignore lint/suspicious/noExplicitAny: clients, transactions and results belong to libraries that are not imported.
export type Foreign = any;

/**
 * Throws `unsupported` if an internal that a bridge relies on is missing. Use dots for nested
 * paths.
 */
export function requireMembers(library: string, object: Foreign, paths: readonly string[]): void {
  const read = (path: string) => path.split('.').reduce((owner, key) => owner?.[key], object);
  const missing = paths.find((path) => read(path) === undefined);
  if (missing) throw unsuitableLibrary(`${library} has no ${missing}`);
}

/** Replaces some of an object's methods while `step` runs. It must be synchronous, so that no other code calls them. */
export function withMethods<T>(object: Foreign, methods: object, step: () => T): T {
  const originals = Object.fromEntries(Object.keys(methods).map((name) => [name, object[name]]));
  Object.assign(object, methods);
  try {
    return step();
  } finally {
    Object.assign(object, originals);
  }
}

/**
 * Rethrows an error from startup. A `TypeError` becomes `unsupported`, because it means that the
 * library's internals have changed.
 */
export function explainTypeError(error: unknown): never {
  throw error instanceof TypeError ? unsuitableLibrary(error.message, error) : error;
}

export function unsuitableLibrary(reason: string, cause?: unknown): HoldfastError {
  const text = `Holdfast can't work with this client because ${reason}. Use a tested version (see docs/reference/clients.md), and check any libraries that patch it.`;
  return new HoldfastError('unsupported', text, { cause });
}
