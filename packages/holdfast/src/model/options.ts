/** Checks the names and types of options. In JavaScript, a mistyped option would otherwise have no effect. */
import { type HoldfastError, invalidArgument } from './errors.ts';

/** The result of `typeof` that a value must have, or `true` if the value is checked where it is used. */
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
 * The names of all options of a call. The type ensures that none is missing, that simple types are checked, and that
 * `undefined` is allowed for each option that may be absent.
 */
export type OptionNames<T> = {
  readonly [K in keyof T]-?: AllowsUndefined<T, K> extends true
    ? CheckOf<Exclude<T[K], undefined>>
    : 'add `| undefined` to the type of this option';
};

/** Errors: `invalid-argument`. */
export function checkOptions<T extends object>(options: T, ofType: OptionNames<T>): void {
  const names = ofType as Readonly<Record<string, OptionCheck>>;
  if (typeof options !== 'object' || options === null) {
    throw invalidOptions(`expected an object with options, got ${String(options)}`, names);
  }
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined) continue;
    if (!Object.hasOwn(names, name)) {
      throw invalidOptions(`there is no option ${JSON.stringify(name)}`, names);
    }
    const check = names[name]!;
    // A negative number and NaN have no meaning in any option.
    if (check === true || (typeof value === check && !(check === 'number' && !(value >= 0))))
      continue;
    const text = `${name}: expected a ${check}${typeof value === check ? ' from 0' : ''}, got the ${typeof value} ${String(value)}`;
    throw invalidArgument(text);
  }
}

function invalidOptions(
  problem: string,
  names: Readonly<Record<string, OptionCheck>>,
): HoldfastError {
  const known = Object.keys(names).join(', ');
  return invalidArgument(`${problem}; the options are: ${known}`);
}

/** Refuses options for a primitive that takes none. In plain JavaScript, an option such as `ttl` would be ignored. */
export function ensureNoOptions(primitive: string, extra: readonly unknown[]): void {
  if (extra.every((argument) => argument === undefined)) return;
  const text = `locks.${primitive}() takes no options: pass them to its calls, or to connect()`;
  throw invalidArgument(text);
}

/** Errors: `invalid-argument`. */
export function checkCallback(callback: unknown): void {
  if (typeof callback === 'function') return;
  const text = 'expected the callback, a function, as the first argument, and the options after it';
  throw invalidArgument(text);
}

/** Errors: `invalid-argument`. */
export function checkSignal(signal: AbortSignal | undefined): void {
  if (!signal || typeof signal.addEventListener === 'function') return;
  throw invalidArgument('signal: expected an AbortSignal');
}
