import { expect, test } from 'vitest';
import { concatBytes, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { decode, encode, encodeFramed, encodeShort } from './codec.ts';
import type { MessageType } from './descriptor.ts';
import { LeaseTimeToLiveResponse, RangeResponse, TxnResponse } from './gen/rpc.ts';
import { toJson, toJsonParts } from './json.ts';
import { isLong, splitMessage } from './parts.ts';

const pairs = (count: number, bytes = 10): object[] =>
  Array.from({ length: count }, (_, i) => ({
    key: utf8(`key/${i}`),
    value: new Uint8Array(bytes).fill(i),
    createRevision: i + 1,
    modRevision: i * 1_000_000 + 1,
    version: 1,
    lease: i % 2 ? 0n : 2n ** 62n,
  }));
const range = (count: number, bytes?: number): object => ({
  header: { revision: 7 },
  kvs: pairs(count, bytes),
  more: true,
  count: 10 * count,
});
const MESSAGES: readonly [string, MessageType<object>, object][] = [
  ['a range of many small pairs', RangeResponse, range(30_000)],
  ['a range of few large pairs', RangeResponse, range(5, 1_000_000)],
  [
    'a transaction with ranges at several depths',
    TxnResponse,
    {
      header: { revision: 9 },
      succeeded: true,
      responses: [
        { responseRange: range(20_000) },
        { responsePut: { prevKv: pairs(1)[0] } },
        { responseTxn: { succeeded: true, responses: [{ responseRange: range(9_000) }] } },
        { responseDeleteRange: { deleted: 3, prevKvs: pairs(5_000) } },
      ],
    },
  ],
  [
    'a lease with many keys',
    LeaseTimeToLiveResponse,
    { ID: 5n, TTL: 3, keys: Array.from({ length: 30_000 }, (_, i) => utf8(`key/${i}`)) },
  ],
];

test.each(MESSAGES)(
  '%s: the joined parts decode to the message, and no part is long',
  (_, type, message) => {
    expect(isLong(type, message)).toBe(true);
    expect(encodeShort(type, message)).toBeUndefined();
    const cutting = splitMessage(type, message);
    let step = cutting.next();
    while (!step.done) step = cutting.next();
    const encoded = step.value.map((part) => {
      const bytes = part.encode();
      expect(bytes.length).toBe(part.length);
      return bytes;
    });
    expect(encoded.length).toBeGreaterThanOrEqual(5);
    expect(Math.max(...encoded.map(({ length }) => length))).toBeLessThan(1_001_000);
    // Compares the encoded bytes, because comparing the objects takes seconds.
    const whole = encode(type, decode(type, concatBytes(...encoded)));
    expect(Buffer.compare(whole, encode(type, decode(type, encode(type, message))))).toBe(0);
    const texts = [...toJsonParts(type, message)];
    expect(texts.join('') === toJson(type, message)).toBe(true);
  },
);

test('encodeShort encodes a short message, even after a long one', () => {
  const message = range(3);
  expect(encodeShort(RangeResponse, range(30_000))).toBeUndefined();
  expect(encodeShort(RangeResponse, message)).toEqual(encodeFramed(RangeResponse, message));
  expect([...toJsonParts(RangeResponse, message)]).toHaveLength(1);
});
