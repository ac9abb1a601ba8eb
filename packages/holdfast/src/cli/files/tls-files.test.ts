/** Checks that TLS options are never ignored. */

import { expect, test } from 'vitest';
import { type CertificateFiles, tlsFrom } from './tls-files.ts';

test.each<[CertificateFiles, string]>([
  [{ key: 'server.key' }, '--key has no effect without --cert'],
  [{ clientCa: 'ca.pem' }, '--client-ca has no effect without --cert'],
  // As from a shell variable that is not set.
  [{ cert: '', key: '' }, "Couldn't read"],
])('%j is refused', (files, words) => {
  expect(() => tlsFrom(files)).toThrow(words);
});

test('an empty file of authorities is refused', () => {
  const files = { cert: '/dev/null', key: '/dev/null', clientCa: '/dev/null' };
  expect(() => tlsFrom(files)).toThrow('contains no certificate');
});

test("omitted options don't require other options", () => {
  expect(tlsFrom({ clientCa: undefined, cert: undefined })).toBeUndefined();
});
