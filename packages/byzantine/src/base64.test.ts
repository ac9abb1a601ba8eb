/** Checks that a value can only be encoded in one way. */
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { fromBase64, fromBase64url, toBase64, toBase64url } from './base64.ts';

it('decodes base64 and base64url back to the original bytes', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 100 }), (bytes) => {
      expect(fromBase64(toBase64(bytes))).toEqual(Buffer.from(bytes));
      expect(fromBase64url(toBase64url(bytes))).toEqual(Buffer.from(bytes));
    }),
  );
});

it.each(['A', 'AA==', 'A+', 'A/', 'AB', 'AAB', ' ', 'A A'])('rejects %j as base64url', (text) => {
  expect(fromBase64url(text)).toBeUndefined();
});

it.each(['AA', 'AB==', 'AA-_', 'AA==\n'])('rejects %j as base64', (text) => {
  expect(fromBase64(text)).toBeUndefined();
});
