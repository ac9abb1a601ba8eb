/** Reads the body of a request or a response with limits on its time and its length. */
import { abortable } from './abort.ts';
import type { Bytes } from './bytes.ts';

/**
 * Returns `undefined` if the body is longer than `bytesMax`. Passing `signal` to `fetch` is not enough: Node.js links
 * it weakly, so after a garbage collection it may no longer abort the read.
 */
export async function readBody(
  { body }: Request | Response,
  signal: AbortSignal | undefined,
  bytesMax: number = Number.POSITIVE_INFINITY,
): Promise<Bytes | undefined> {
  const parts: Bytes[] = [];
  const reader = body?.getReader();
  try {
    for (let length = 0; length <= bytesMax; ) {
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

/** The result has a `buffer` of its own, because it may go to the user. A shared pool may contain secrets. */
function joined(parts: readonly Bytes[], length: number): Bytes {
  const whole = new Uint8Array(length);
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}
