/**
 * Other libraries allow any string as a lock name, so characters that Holdfast would reject are
 * escaped as `%uXXXX`. Ordinary names are unchanged, so they refer to the same lock in
 * `locks.withLock` and in guards.
 */

const EMPTY = '%u';
const TO_ESCAPE = /\0|\p{Surrogate}|^\/|\/$|\.(?=holdfast(\/|$))|%(?=u)/gu;

export function escapeName(name: string): string {
  const toEscape = (one: string): string => `%u${one.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return name.replace(TO_ESCAPE, toEscape) || EMPTY;
}

export function unescapeName(name: string): string {
  if (name === EMPTY) return '';
  return name.replace(/%u([0-9a-f]{4})/g, (_, hex) =>
    String.fromCharCode(Number.parseInt(hex, 16)),
  );
}
