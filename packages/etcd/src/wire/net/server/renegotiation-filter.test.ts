import { expect, test } from 'vitest';
import { concatBytes } from '../../../../../holdfast/src/base/bytes.ts';
import { RenegotiationFilter } from './renegotiation-filter.ts';

/** The body looks like headers of handshake records, so that a filter that loses its place refuses it. */
const record = (type: number, length: number): Uint8Array =>
  concatBytes(Uint8Array.of(type, 3, 3, length >> 8, length), new Uint8Array(length).fill(22));

const KEY_EXCHANGE = [record(22, 300), record(22, 70), record(20, 1)];
const HANDSHAKE = [...KEY_EXCHANGE, record(22, 40)];

test.each([
  ['data and alerts after a handshake', [...HANDSHAKE, record(23, 900), record(21, 26)], true],
  ['a second handshake', [...HANDSHAKE, record(23, 900), record(22, 28)], false],
  ['a second ChangeCipherSpec before it', [...HANDSHAKE, record(20, 1), record(22, 28)], false],
  ['messages behind Finished in its record', [...KEY_EXCHANGE, record(22, 129)], false],
  ['a first record of SSL 2', [Uint8Array.of(0x80, 0x2e, 1, 3, 3)], false],
])('%s, however the bytes are split', (_, records, isAccepted) => {
  const bytes = concatBytes(...records);
  for (const size of [1, 2, 3, 7, 302, bytes.length]) {
    const filter = new RenegotiationFilter();
    let admits = true;
    for (let at = 0; admits && at < bytes.length; at += size) {
      admits = filter.admits(bytes.subarray(at, at + size));
    }
    expect(admits, `in parts of ${size}`).toBe(isAccepted);
  }
});
