/** Reads a request or response body with cancellation and a size limit. */
import { abortable } from './abort.ts';
import type { Bytes } from './bytes.ts';

/**
 * Returns the body, or `undefined` if it exceeds `bytesMax`. Passing `signal` to `fetch` isn't
 * enough, because Node.js only holds it weakly, so it may stop working after garbage collection.
 */
export async function readBody(
  { body }: Request | Response,
  signal: AbortSignal | undefined,
  bytesMax: number = Number.POSITIVE_INFINITY,
): Promise<Bytes | undefined> {
  const parts: Bytes[] = [];
  const reader = body?.getReader();
  try {
    for (let length = 0; length <= bytesMax;) {
      const part = reader && (await abortable(reader.read(), signal)).value;
      if (!part) return joined(parts, length);
      parts.push(part);
      length += part.length;
    }
    return undefined;
  } finally {
    reader?.cancel().catch(() => {});
  }
}

/**
 * Allocates a dedicated buffer, because users may see the result and a pool may contain secrets.
 */
function joined(parts: readonly Bytes[], length: number): Bytes {
  const whole = new Uint8Array(length);
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}
