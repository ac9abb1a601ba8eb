/** Writes values into SQL text. Parameters would cost a round trip, because they allow only one statement in a message. */

type Value = string | number | boolean | undefined;

/** Only plain ASCII reaches the text, so the client's encoding and `standard_conforming_strings` do not matter. */
export function literal(value: Value | readonly string[]): string {
  if (Array.isArray(value)) return `array[${value.map(literal)}]::text[]`;
  if (typeof value !== 'string') return String(value ?? null);
  return `E'${value.replace(/[^\w ./:@",{}[\]-]/gu, escapeCharacter)}'`;
}

function escapeCharacter(character: string): string {
  return `\\U${character.codePointAt(0)!.toString(16).padStart(8, '0')}`;
}

/** The call of one of the guard's functions. */
export function call(name: string, ...values: readonly (Value | readonly string[])[]): string {
  return `holdfast_guard.${name}(${values.map(literal)})`;
}

/** Like `call`, for functions with so many arguments that their order is easily mistaken. */
export function callByName(name: string, values: Readonly<Record<string, Value>>): string {
  const list = Object.entries(values).map(([key, value]) => `${key} => ${literal(value)}`);
  return `holdfast_guard.${name}(${list})`;
}
