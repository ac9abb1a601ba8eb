/**
 * Checks the names of locks and the keys of records. The keys that Holdfast uses itself begin with `.holdfast/`, after
 * the namespace.
 */
import { invalidArgument } from './errors.ts';
import { NAME_LENGTH_MAX } from './signed-token.ts';

const RESERVED = '.holdfast/';

/** Guards and backends see the name with its namespace, so the checks include it. Errors: `invalid-argument`. */
export function checkName(name: string, namespace: string): string {
  const isValid =
    isStorable(name) &&
    name.length > 0 &&
    namespace.length + name.length <= NAME_LENGTH_MAX &&
    !name.startsWith('/') &&
    !name.endsWith('/') &&
    // The slash is appended because the keys of a lock on etcd begin with its name and a slash.
    !`${namespace}${name}/`.includes(RESERVED);
  if (isValid) return name;
  throw invalidArgument(
    `${JSON.stringify(name)} is not a name: expected 1 to ${NAME_LENGTH_MAX} characters of well-formed text with the namespace, without a slash at either end, and without "${RESERVED}"`,
  );
}

/** Checks that every backend can store the text. `what` names the argument in the error. Errors: `invalid-argument`. */
export function checkText(text: string, what: string): string {
  if (isStorable(text)) return text;
  const got =
    typeof text === 'string'
      ? 'NUL or half a character; encode binary data, for example as base64'
      : text;
  throw invalidArgument(`${what}: expected text, got ${got}`);
}

function isStorable(text: string): boolean {
  return typeof text === 'string' && text.isWellFormed() && !text.includes('\0');
}

/** `.holdfast/<kind>/<name>[/<rest>]`. Slashes in the name are escaped, so that `a` and `a/b` never share a prefix. */
export function reservedKey(kind: string, name: string, rest?: string): string {
  const key = `${RESERVED}${kind}/${name.replace(/[%/]/g, encodeURIComponent)}`;
  return rest === undefined ? key : `${key}/${rest}`;
}
