/**
 * Converts values to size-limited JSON for the log, and redacts secrets.
 *
 * Fields are redacted by name. Strings are also scanned for signed tokens and for credentials in
 * URLs and HTTP headers. Signed tokens are redacted because anyone reading the log could present
 * one to a guard until it expires. A plain fencing token is just a number and isn't secret.
 */

const REDACTED = '[redacted]';
const SECRET_NAME =
  /pass(?:word|wd|phrase)|secret|authorization|cookie|credential|private_?key|priv-?key|api_?key/i;
const TOKEN_NAME = /token$|^signed$/i;
const FENCING_TOKEN = /^\d{1,19}$/;

const SECRET_TEXTS: readonly (readonly [RegExp, string])[] = [
  // The user is also removed, because a URL without a password often has a key in its place.
  [/(\b[a-z][a-z0-9+.-]*:\/\/)[^\s/@]*@/gi, `$1${REDACTED}@`],
  [/\b(bearer|basic)\s+[\w.~+/=-]{4,}/gi, `$1 ${REDACTED}`],
  [
    /\b(password|passwd|secret|token|authorization)(["']?\s*[=:]\s*["']?)[^\s"',;&]+/gi,
    `$1$2${REDACTED}`,
  ],
  [/\bhf1\.[\w.-]{16,}/g, REDACTED],
  [/-----BEGIN [A-Z ]*PRIVATE KEY-----[\s\S]*?(?:-----END [A-Z ]*PRIVATE KEY-----|$)/g, REDACTED],
];

const TEXT_LENGTH_MAX = 4_096;
const DEPTH_MAX = 4;
const ENTRIES_MAX = 64;

export function redacted(name: string, value: unknown, depth = 0): unknown {
  if (SECRET_NAME.test(name)) return REDACTED;
  if (TOKEN_NAME.test(name) && typeof value === 'string' && !FENCING_TOKEN.test(value)) {
    return REDACTED;
  }
  if (typeof value === 'string') return scrubbed(value);
  if (typeof value === 'bigint') return String(value);
  if (typeof value !== 'object' || value === null) return value;
  if (depth >= DEPTH_MAX) return '[nested too deeply]';
  if (value instanceof Error) return errorFields(value, depth);
  if (value instanceof Uint8Array) return `[${value.length} bytes]`;
  if (Array.isArray(value)) {
    return value.slice(0, ENTRIES_MAX).map((item) => redacted(name, item, depth + 1));
  }
  return Object.fromEntries(
    Object.entries(value)
      .slice(0, ENTRIES_MAX)
      .map(([key, item]) => [key, redacted(key, item, depth + 1)]),
  );
}

export function scrubbed(text: string): string {
  let clean = text.length > TEXT_LENGTH_MAX ? `${text.slice(0, TEXT_LENGTH_MAX)}…` : text;
  for (const [pattern, replacement] of SECRET_TEXTS) clean = clean.replace(pattern, replacement);
  return clean;
}

/** The fields that pino writes for an error. */
function errorFields(error: Error, depth: number): Record<string, unknown> {
  const { code } = error as { code?: unknown };
  return {
    type: error.name,
    message: scrubbed(error.message),
    stack: scrubbed(error.stack ?? ''),
    ...(typeof code === 'string' ? { code } : {}),
    ...(error.cause === undefined ? {} : { cause: redacted('cause', error.cause, depth + 1) }),
  };
}
