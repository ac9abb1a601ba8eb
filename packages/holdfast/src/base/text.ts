/** Text as backends store it. */

/** Compares by UTF-8 bytes. The operator `<` compares UTF-16 units, which sorts emoji before U+FFFD. @beta */
export function compareText(a: string, b: string): number {
  const length = Math.min(a.length, b.length);
  for (let at = 0; at < length; at++) {
    if (a.charCodeAt(at) !== b.charCodeAt(at)) return a.codePointAt(at)! - b.codePointAt(at)!;
  }
  return a.length - b.length;
}

/** Returns `undefined` for anything but a JSON object, such as a value of another program. */
export function parseObject(json: string): Readonly<Record<string, unknown>> | undefined {
  try {
    return json.startsWith('{') ? JSON.parse(json) : undefined;
  } catch {
    return undefined;
  }
}

/** A few fields and nothing nested. Other JSON from a stranger can take far more memory and time than its length suggests. */
export function isFlatObject(value: unknown): value is object {
  const fields = typeof value === 'object' && value !== null && Object.values(value);
  return (
    fields &&
    fields.length <= 32 &&
    fields.every((field) => field === null || typeof field !== 'object')
  );
}

/** Escapes the characters that could control a terminal or reorder a line. JSON on one line keeps its meaning. */
export function escapeControls(text: string): string {
  return text.replace(
    /[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu,
    (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}
