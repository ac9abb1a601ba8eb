/**
 * Inspects thrown values without throwing. A callback can throw anything: parsed JSON with its own `toString` key, an
 * object without a prototype, a revoked proxy, or an object whose getters throw.
 */

export const UNPRINTABLE = "a value that can't be converted to a string";
const CAUSES_MAX = 5;

/** Returns `undefined` if the property is missing or reading it throws. */
export function readProperty(value: unknown, name: string): unknown {
  try {
    return (value as Record<string, unknown> | undefined)?.[name];
  } catch {
    return undefined;
  }
}

/** Returns the property if it's a string or a number, and ignores anything else. */
export function readText(value: unknown, name: string): string | undefined {
  const property = readProperty(value, name);
  return typeof property === 'string' || typeof property === 'number' ? `${property}` : undefined;
}

/** Returns the error, followed by the errors that it wraps. Prisma, Sequelize, and Drizzle each use their own property. */
export function listCauses(error: unknown): unknown[] {
  const chain = [error];
  while (chain.length < CAUSES_MAX) {
    const last = chain.at(-1);
    const cause =
      readProperty(readProperty(last, 'meta'), 'driverAdapterError') ??
      readProperty(last, 'original') ??
      readProperty(last, 'cause');
    if (cause === undefined) break;
    chain.push(cause);
  }
  return chain;
}

/** Like `instanceof`, but doesn't throw on a revoked proxy. */
export function isInstance<T>(
  value: unknown,
  type: abstract new (...args: never) => T,
): value is T {
  try {
    return value instanceof type;
  } catch {
    return false;
  }
}

/** Like `String(value)`, with a placeholder if the conversion throws. */
export function toText(value: unknown): string {
  try {
    return String(value);
  } catch {
    return UNPRINTABLE;
  }
}
