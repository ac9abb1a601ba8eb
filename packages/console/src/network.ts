/** Reads streamed responses, and reports network failures as Holdfast errors. */
import { HoldfastError } from '../../holdfast/src/model/errors.ts';

/** Turns a network failure into `unavailable`. */
export async function orUnavailable<T>(response: Promise<T>): Promise<T> {
  try {
    return await response;
  } catch (error) {
    if ((error as Error).name === 'AbortError') throw error;
    throw new HoldfastError(
      'unavailable',
      "The server isn't responding. Check that it's running and reachable.",
      { cause: error },
    );
  }
}

/** Splits a stream into its lines, one JSON object each. An incomplete last line is dropped. */
export async function* readLines(body: ReadableStream<Uint8Array>): AsyncGenerator<string> {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let rest = '';
  try {
    while (true) {
      const { done, value } = await orUnavailable(reader.read());
      if (done) return;
      const parts = (rest + decoder.decode(value, { stream: true })).split('\n');
      rest = parts.pop()!;
      for (const part of parts) if (part !== '') yield part;
    }
  } finally {
    await reader.cancel().catch(() => {});
  }
}
