/** Checks that TLS options are never ignored. For real certificates, see `packages/etcd/test/security/tls.slow.test.ts`. */

import { expect, test } from 'vitest';
import { type CertificateFiles, tlsFrom } from './tls-files.ts';

const PAIR = { cert: 'server.pem', key: 'server.key' };

test.each<[CertificateFiles, string]>([
  [{ key: 'server.key' }, '--key has no effect without --cert'],
  [{ clientCa: 'ca.pem' }, '--client-ca has no effect without --cert'],
  [{ ciphers: 'AES128-SHA' }, '--ciphers has no effect without --cert'],
  [{ ...PAIR, clientCrl: 'list.pem' }, '--client-crl has no effect without --client-ca'],
  [{ ...PAIR, certificateUsers: true }, '--certificate-users has no effect without --client-ca'],
  // As from a shell variable that is not set.
  [{ cert: '', key: '' }, "Couldn't read"],
])('%j is refused', (files, words) => {
  expect(() => tlsFrom(files)).toThrow(words);
});

test('an empty file of authorities is refused', () => {
  const files = { cert: '/dev/null', key: '/dev/null', clientCa: '/dev/null' };
  expect(() => tlsFrom(files)).toThrow('contains no certificate');
});

test("disabled options don't require other options", () => {
  expect(tlsFrom({ certificateUsers: false, cert: undefined })).toBeUndefined();
});
