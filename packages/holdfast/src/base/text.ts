/** Helpers for comparing, parsing, and escaping the strings that backends store. */

/**
 * Compares strings by their UTF-8 bytes. This differs from the `<` operator, which compares UTF-16
 * code units and sorts emoji before U+FFFD.
 * @beta
 */
export function compareText(a: string, b: string): number {
  const length = Math.min(a.length, b.length);
  for (let at = 0; at < length; at++) {
    if (a.charCodeAt(at) !== b.charCodeAt(at)) return a.codePointAt(at)! - b.codePointAt(at)!;
  }
  return a.length - b.length;
}

/** Parses a JSON object. Returns `undefined` for anything else, such as another program's data. */
export function parseObject(json: string): Readonly<Record<string, unknown>> | undefined {
  try {
    return json.startsWith('{') ? JSON.parse(json) : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Returns whether the value is an object with only a few fields and no nesting. Untrusted JSON with
 * any other shape can use far more memory and time than its length suggests.
 */
export function isFlatObject(value: unknown): value is object {
  const fields = typeof value === 'object' && value !== null && Object.values(value);
  return (
    fields &&
    fields.length <= 32 &&
    fields.every((field) => field === null || typeof field !== 'object')
  );
}

/**
 * Escapes characters that could control a terminal or reorder a line. Single-line JSON stays valid
 * and parses to the same value.
 */
export function escapeControls(text: string): string {
  return text.replace(
    /[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu,
    (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}
