/**
 * Validation and timeout helpers shared by the public contracts for custom resources and databases.
 */
import { parseDuration } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { FenceOptions } from './guard.ts';

/** Even with `waitTimeout: 0`, a resource needs time to respond. */
const WAIT_MS_MIN = 1_000;
/** Databases take their timeouts as 32-bit integers. */
export const LIMIT_MS_MAX: number = 2 ** 31 - 1;

/** Throws `invalid-argument` unless `given` has a name and all of these methods. */
export function checkImplementation<T extends { readonly name: string }>(
  given: T,
  methods: readonly (keyof T & string)[],
): void {
  if (typeof given?.name === 'string' && methods.every((name) => typeof given[name] === 'function'))
    return;
  throw invalidArgument(
    `Expected an object with a name and the methods ${methods.join(', ')}. See docs/guides/write-your-own.md.`,
  );
}

export function parseWait({ waitTimeout = '1m' }: FenceOptions): number {
  return clampWait(parseDuration(waitTimeout, 'waitTimeout'));
}

export function clampWait(waitMs: number): number {
  return Math.min(Math.max(Math.ceil(waitMs), WAIT_MS_MIN), LIMIT_MS_MAX);
}

export function notFencedInTime(guard: string): HoldfastError {
  const text = `${guard} timed out while checking the fencing token. An earlier holder may still be using the resource, or all connections may be busy.`;
  return new HoldfastError('deadline-exceeded', text);
}

/**
 * Builds the error for a callback that tries to begin, commit, or roll back a transaction itself.
 */
export function controlError(statement: string): HoldfastError {
  const text = `${JSON.stringify(statement.trim().slice(0, 40))} isn't allowed here, because Holdfast commits when your callback returns and rolls back when it throws. Use a savepoint, or run this statement after the transaction.`;
  return new HoldfastError('invalid-argument', text);
}
