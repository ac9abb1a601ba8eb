/** Reads the body of an answer of `fetch` with limits on its time and its length. */
import { abortable } from './abort.ts';

/**
 * Returns `undefined` if the body is longer than `bytesMax`. The signal of the request is not enough: Node.js links it
 * weakly, so after a garbage collection it may no longer end the reading.
 */
export async function readBody(
  { body }: Response,
  signal: AbortSignal | undefined,
  bytesMax: number = Number.POSITIVE_INFINITY,
): Promise<Buffer | undefined> {
  const parts: Uint8Array[] = [];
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

/** `Buffer.concat` returns a part of a shared pool, whose `buffer` may contain secrets. */
function joined(parts: readonly Uint8Array[], length: number): Buffer {
  const whole = Buffer.alloc(length);
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}
