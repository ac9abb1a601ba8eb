import fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { type Bytes, concatBytes } from '../../../../holdfast/src/base/bytes.ts';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import { frameMessage, MessageReader, wholeMessage } from './message-reader.ts';

/**
 * Reads the chunks and returns all messages, followed by the text of the error if there was one.
 */
function read(chunks: readonly Bytes[], bytesMax: number): string[] {
  const reader = new MessageReader(bytesMax);
  const out: string[] = [];
  try {
    for (const chunk of chunks) {
      reader.push(chunk);
      for (let m = reader.next(); m !== undefined; m = reader.next()) out.push(m.join());
    }
    reader.end();
  } catch (error) {
    expect(HoldfastError.is(error)).toBe(true);
    out.push(String(error));
  }
  return out;
}

function cut(bytes: Bytes, places: readonly number[]): Bytes[] {
  const at = [...new Set(places.map((p) => p % (bytes.length + 1)))].sort((a, b) => a - b);
  return [0, ...at].map((start, i) => bytes.slice(start, at[i] ?? bytes.length));
}

const stream = fc
  .array(fc.tuple(fc.uint8Array({ maxLength: 40 }), fc.boolean()), { maxLength: 6 })
  .map((messages) =>
    concatBytes(...messages.map(([m, compressed]) => frameMessage(m, compressed))),
  );

describe('MessageReader', () => {
  test('returns the same messages and errors for every split into chunks', () => {
    fc.assert(
      fc.property(
        fc.oneof(stream, fc.uint8Array({ maxLength: 60 })),
        fc.array(fc.nat(), { maxLength: 12 }),
        (bytes, places) => {
          expect(read(cut(bytes, places), 30)).toEqual(read([bytes], 30));
        },
      ),
      { numRuns: 2_000 },
    );
  });

  test('returns the messages that were framed, also several in one chunk', () => {
    fc.assert(
      fc.property(fc.array(fc.uint8Array({ maxLength: 300 })), (messages) => {
        const bytes = concatBytes(...messages.map((m) => frameMessage(m)));
        expect(read([bytes], 300)).toEqual(messages.map((m) => m.join()));
      }),
    );
  });

  test('does not allocate the length that a prefix announces', () => {
    const reader = new MessageReader(2 ** 31);
    reader.push(Uint8Array.of(0, 0x7f, 0xff, 0xff, 0xff, 1, 2, 3));
    expect(reader.next()).toBeUndefined();
    expect(reader.pending).toBe(8);
  });

  test('refuses a message above the limit as soon as its prefix has arrived', () => {
    expect(read([Uint8Array.of(0, 0, 0, 0, 31)], 30)[0]).toContain('larger than max (31 vs. 30)');
  });

  test('refuses a compressed message', () => {
    const reader = new MessageReader(10);
    reader.push(frameMessage(Uint8Array.of(1), true));
    expect(() => reader.next()).toThrow('without an encoding');
    expect(() => reader.next()).toThrow('without an encoding');
  });

  test('wholeMessage agrees with the reader', () => {
    fc.assert(
      fc.property(fc.oneof(stream, fc.uint8Array({ maxLength: 12 })), (bytes) => {
        const whole = wholeMessage(bytes, 30);
        if (whole) expect(read([bytes], 30)).toEqual([whole.join()]);
      }),
      { numRuns: 1_000 },
    );
    expect(wholeMessage(frameMessage(Uint8Array.of(5, 6)), 30)).toEqual(Uint8Array.of(5, 6));
  });
});
