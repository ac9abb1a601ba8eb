/**
 * Escapes values as SQL literals. Bind parameters would cost an extra round trip, because they only
 * allow one statement per message.
 */

type Value = string | number | boolean | undefined;

/**
 * Escapes everything but plain ASCII, so the result doesn't depend on the client's encoding or
 * `standard_conforming_strings`.
 */
export function literal(value: Value | readonly string[]): string {
  if (Array.isArray(value)) return `array[${value.map(literal)}]::text[]`;
  if (typeof value !== 'string') return String(value ?? null);
  return `E'${value.replace(/[^\w ./:@",{}[\]-]/gu, escapeCharacter)}'`;
}

function escapeCharacter(character: string): string {
  return `\\U${character.codePointAt(0)!.toString(16).padStart(8, '0')}`;
}

/** Builds a call to one of the guard's SQL functions. */
export function call(name: string, ...values: readonly (Value | readonly string[])[]): string {
  return `holdfast_guard.${name}(${values.map(literal)})`;
}

/** Like `call`, but with named arguments, for functions that have too many to keep straight. */
export function callByName(name: string, values: Readonly<Record<string, Value>>): string {
  const list = Object.entries(values).map(([key, value]) => `${key} => ${literal(value)}`);
  return `holdfast_guard.${name}(${list})`;
}
