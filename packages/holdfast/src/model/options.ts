/**
 * Validates option names and types at runtime. In plain JavaScript, a misspelled option would
 * otherwise be silently ignored.
 */
import { type HoldfastError, invalidArgument } from './errors.ts';

/**
 * The `typeof` that an option's value must have, or `true` if the code that uses the value
 * validates it.
 */
export type OptionCheck = 'number' | 'string' | 'boolean' | 'function' | true;

type CheckOf<V> = [V] extends [number]
  ? 'number'
  : [V] extends [boolean]
    ? 'boolean'
    : [V] extends [(...args: never) => unknown]
      ? 'function'
      : [V, string] extends [string, V]
        ? 'string'
        : true;

/**
 * Whether an option accepts an explicit `undefined`. Callers pass settings that may be missing, such as
 * `process.env.TTL`, and that must compile with `exactOptionalPropertyTypes`.
 */
type AllowsUndefined<T, K extends keyof T> =
  Pick<T, K> extends Required<Pick<T, K>>
    ? true
    : { readonly [P in K]: undefined } extends Pick<T, K>
      ? true
      : false;

/**
 * Lists all the options that a call accepts. The type ensures that the list is complete, that
 * simple types are checked, and that every optional property accepts `undefined`.
 */
export type OptionNames<T> = {
  readonly [K in keyof T]-?: AllowsUndefined<T, K> extends true
    ? CheckOf<Exclude<T[K], undefined>>
    : 'add `| undefined` to the type of this option';
};

/** Throws `invalid-argument` if an option is unknown or has the wrong type. */
export function checkOptions<T extends object>(options: T, ofType: OptionNames<T>): void {
  const names = ofType as Readonly<Record<string, OptionCheck>>;
  if (typeof options !== 'object' || options === null) {
    throw invalidOptions(`Expected an options object, but got ${String(options)}.`, names);
  }
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined) continue;
    if (!Object.hasOwn(names, name)) {
      throw invalidOptions(`Unknown option ${JSON.stringify(name)}.`, names);
    }
    const check = names[name]!;
    // None of our options accepts a negative number or NaN.
    if (check === true || (typeof value === check && !(check === 'number' && !(value >= 0))))
      continue;
    const expected = typeof value === check ? `non-negative ${check}` : check;
    const isObject = typeof value === 'object' && value !== null;
    const actual = isObject ? 'an object' : `the ${typeof value} ${String(value)}`;
    throw invalidArgument(`${name}: expected a ${expected}, got ${actual}`);
  }
}

function invalidOptions(
  problem: string,
  names: Readonly<Record<string, OptionCheck>>,
): HoldfastError {
  const known = Object.keys(names).join(', ');
  return invalidArgument(`${problem} Valid options are: ${known}`);
}

/**
 * Rejects options for a primitive that doesn't take any. In plain JavaScript, an option such as
 * `ttl` would otherwise be silently ignored.
 */
export function ensureNoOptions(primitive: string, extra: readonly unknown[]): void {
  if (extra.every((argument) => argument === undefined)) return;
  const text = `locks.${primitive}() doesn't take options. Pass them to its methods or to connect() instead.`;
  throw invalidArgument(text);
}

/** Throws `invalid-argument` if the callback isn't a function. */
export function checkCallback(callback: unknown): void {
  if (typeof callback === 'function') return;
  const text = 'The callback must be a function. Pass the callback before the options.';
  throw invalidArgument(text);
}

/** Throws `invalid-argument` if `signal` is set to something other than an `AbortSignal`. */
export function checkSignal(signal: AbortSignal | undefined): void {
  if (!signal || typeof signal.addEventListener === 'function') return;
  throw invalidArgument('signal: expected an AbortSignal');
}
