/**
 * Assertions that let the conformance suite run without a test framework. A case fails by throwing,
 * and failure messages show bytes as strings.
 */
import {
  type ErrorCode,
  HoldfastError,
  type Outcome,
} from '../../packages/holdfast/src/model/errors.ts';

class ExpectationError extends Error {
  override readonly name = 'ExpectationError';
}

export function fail(message: string): never {
  throw new ExpectationError(message);
}

export function expectTrue(condition: boolean, message: string): asserts condition {
  if (!condition) fail(message);
}

/**
 * Expects deep equality of plain data, including bytes. An absent field equals an `undefined` one.
 */
export function expectEqual(actual: unknown, expected: unknown, what = 'the value'): void {
  if (!sameData(actual, expected)) {
    fail(`${what}: expected ${show(expected)}, got ${show(actual)}`);
  }
}

/**
 * Checks that a promise rejects with a `HoldfastError` that has one of these codes, and returns the
 * error.
 */
export async function expectError(
  promise: Promise<unknown>,
  codes: ErrorCode | readonly ErrorCode[],
  outcome?: Outcome,
): Promise<HoldfastError> {
  const wanted = typeof codes === 'string' ? [codes] : codes;
  const error = await promise.then(
    (result) => fail(`expected ${wanted.join(' or ')}, got the result ${show(result)}`),
    (reason: unknown) => reason,
  );
  if (error instanceof ExpectationError) throw error;
  return expectHoldfastError(error, wanted, outcome);
}

function expectHoldfastError(
  error: unknown,
  codes: ErrorCode | readonly ErrorCode[],
  outcome?: Outcome,
): HoldfastError {
  const wanted = typeof codes === 'string' ? [codes] : codes;
  if (!HoldfastError.is(error)) fail(`expected ${wanted.join(' or ')}, got ${String(error)}`);
  expectTrue(
    wanted.includes(error.code),
    `expected ${wanted.join(' or ')}, got ${error.code}: ${error.message}`,
  );
  if (outcome) expectEqual(error.outcome, outcome, `the outcome of ${error.code}`);
  return error;
}

function sameData(a: unknown, b: unknown): boolean {
  if (Object.is(a, b)) return true;
  if (a instanceof Uint8Array || b instanceof Uint8Array) {
    if (!(a instanceof Uint8Array && b instanceof Uint8Array)) return false;
    return a.length === b.length && a.every((byte, i) => byte === b[i]);
  }
  if (typeof a !== 'object' || typeof b !== 'object' || a === null || b === null) return false;
  if (Array.isArray(a) !== Array.isArray(b)) return false;
  const [x, y] = [a as Record<string, unknown>, b as Record<string, unknown>];
  if (Array.isArray(a) && a.length !== (b as unknown[]).length) return false;
  const names = new Set([...Object.keys(x), ...Object.keys(y)]);
  return [...names].every((name) => sameData(x[name], y[name]));
}

/** Formats plain data on one line, for messages and histories. */
function show(value: unknown): string {
  if (value instanceof Uint8Array) {
    return value.length > 64
      ? `<${value.length} bytes>`
      : JSON.stringify(Buffer.from(value).toString('latin1'));
  }
  if (typeof value === 'bigint') return `${value}n`;
  if (typeof value === 'string') return JSON.stringify(value);
  if (Array.isArray(value)) return `[${value.map(show).join(', ')}]`;
  if (typeof value === 'object' && value !== null) {
    const fields = Object.entries(value).filter(([, field]) => field !== undefined);
    return `{${fields.map(([name, field]) => `${name}: ${show(field)}`).join(', ')}}`;
  }
  return String(value);
}
