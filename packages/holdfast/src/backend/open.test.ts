/** Tests how backend URLs are parsed and validated. */

import { inspect } from 'node:util';
import { expect, test } from 'vitest';
import { parseEtcdUrl } from '../../../etcd/src/client/config.ts';
import { openBackend } from './open.ts';

test.each([
  'etcd://u:sec/ret@127.0.0.1:1',
  'postgres://u:sec/ret@127.0.0.1:1/db',
  'postgres://u:secret@127.0.0.1:1/db?sslrootcert=/no/such/file',
])('rejects the mistyped URL %s without revealing its password', async (url) => {
  const error = await openBackend(url).catch((caught: unknown) => caught);
  expect(error).toMatchObject({ code: 'invalid-argument' });
  expect(inspect(error)).not.toMatch(/sec\/?ret/);
});

test.each([
  ['a:b', 'a:b'],
  ['a@b', 'a@b'],
  ['100%', '100%'],
  ['a%2Fb', 'a/b'],
])('parses the password %s in an etcd URL without truncating it', (written, password) => {
  expect(parseEtcdUrl(`etcd://u:${written}@host`)).toMatchObject({ user: 'u', password });
});
