/** Checks that TLS options are never ignored. */

import { expect, test } from 'vitest';
import { type CertificateFiles, tlsFrom } from './tls-files.ts';

test.each<[CertificateFiles, string]>([
  [{ key: 'witness.key' }, 'pass both --cert and --key'],
  [{ cert: 'witness.pem' }, 'pass both --cert and --key'],
  // This is what an unset shell variable looks like.
  [{ cert: '', key: '' }, "Couldn't read"],
])('rejects the TLS options %j', (files, message) => {
  expect(() => tlsFrom(files)).toThrow(message);
});

test('leaves TLS off if both options are omitted', () => {
  expect(tlsFrom({})).toBeUndefined();
});
