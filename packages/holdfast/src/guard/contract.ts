/** What the public contracts for resources and databases share: the check of an implementation, and the limit of a wait. */
import { parseDuration } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import type { FenceOptions } from './guard.ts';

/** Even with `waitTimeout: 0`, a resource needs time to answer. */
const WAIT_MS_MIN = 1_000;
/** Databases take their time limits as 32-bit integers. */
export const LIMIT_MS_MAX: number = 2 ** 31 - 1;

/** Errors: `invalid-argument`. */
export function checkImplementation<T extends { readonly name: string }>(
  given: T,
  methods: readonly (keyof T & string)[],
): void {
  if (typeof given?.name === 'string' && methods.every((name) => typeof given[name] === 'function'))
    return;
  throw invalidArgument(
    `expected an object with a name and the methods ${methods.join(', ')}: see docs/guides/write-your-own.md`,
  );
}

export function parseWait({ waitTimeout = '1m' }: FenceOptions): number {
  return clampWait(parseDuration(waitTimeout, 'waitTimeout'));
}

export function clampWait(waitMs: number): number {
  return Math.min(Math.max(Math.ceil(waitMs), WAIT_MS_MIN), LIMIT_MS_MAX);
}

export function notFencedInTime(guard: string): HoldfastError {
  const text = `${guard}: the mark was not raised in time. Is an earlier holder still inside, or is no connection free?`;
  return new HoldfastError('deadline-exceeded', text);
}

/** The error for a statement of the work that would begin or end a transaction. */
export function controlError(statement: string): HoldfastError {
  const text = `${JSON.stringify(statement.trim().slice(0, 40))} is not allowed here: the guard commits when the work returns, and rolls back when it throws. Use a savepoint, or run this after the transaction`;
  return new HoldfastError('invalid-argument', text);
}
