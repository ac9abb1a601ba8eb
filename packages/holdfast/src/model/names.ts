/**
 * Validates lock names and record keys. Holdfast's own keys start with the namespace, followed by
 * `.holdfast/`.
 */
import { invalidArgument } from './errors.ts';

/** The maximum length of a resource name, or of a lock name including its namespace. */
export const NAME_LENGTH_MAX = 512;

const RESERVED = '.holdfast/';

/**
 * Throws `invalid-argument` if the name isn't valid. The checks include the namespace, because
 * guards and backends see the full name.
 */
export function checkName(name: string, namespace: string): string {
  const isValid =
    isStorable(name) &&
    name.length > 0 &&
    namespace.length + name.length <= NAME_LENGTH_MAX &&
    !name.startsWith('/') &&
    !name.endsWith('/') &&
    // Append a slash, because on etcd a lock's keys start with its name followed by a slash.
    !`${namespace}${name}/`.includes(RESERVED);
  if (isValid) return name;
  throw invalidArgument(
    `${JSON.stringify(name)} is not a valid name. Use a well-formed string of 1 to ${NAME_LENGTH_MAX} characters, including the namespace. It can't start or end with a slash, or contain "${RESERVED}".`,
  );
}

/**
 * Throws `invalid-argument` unless every backend can store the string. `what` is the argument name
 * to show in the error.
 */
export function checkText(text: string, what: string): string {
  if (isStorable(text)) return text;
  const got =
    typeof text === 'string'
      ? 'one with a NUL character or a lone surrogate. Encode binary data first, for example as base64.'
      : text;
  throw invalidArgument(`${what}: expected a valid string, got ${got}`);
}

function isStorable(text: string): boolean {
  return typeof text === 'string' && text.isWellFormed() && !text.includes('\0');
}

/**
 * Builds the key `.holdfast/<kind>/<name>[/<rest>]`. Slashes in the name are escaped, so that `a`
 * and `a/b` never share a prefix.
 */
export function reservedKey(kind: string, name: string, rest?: string): string {
  const key = `${RESERVED}${kind}/${name.replace(/[%/]/g, encodeURIComponent)}`;
  return rest === undefined ? key : `${key}/${rest}`;
}
