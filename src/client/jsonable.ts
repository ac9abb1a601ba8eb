/** Makes results with lease ids serializable: `JSON.stringify` throws on a `bigint`. */
import { text } from '../base/bytes.ts';

/**
 * Adds a `toJSON` that formats each `bigint` as decimal text, and bytes as text. Returns the same object.
 */
export function jsonable<T extends object>(object: T): T {
  const toJSON = (): Record<string, unknown> =>
    Object.fromEntries(Object.entries(object).map(([name, value]) => [name, plain(value)]));
  return Object.defineProperty(object, 'toJSON', { value: toJSON });
}

function plain(value: unknown): unknown {
  if (typeof value === 'bigint') return String(value);
  return value instanceof Uint8Array ? text(value) : value;
}
