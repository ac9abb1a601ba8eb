/** Tests parsing etcd URLs and options. */

import type { EtcdOptions } from 'holdfast';
import { expect, test } from 'vitest';
import { hasRestrictedRights, parseEtcdUrl } from './config.ts';

test('parses every endpoint in a URL, and defaults the port to 2379', () => {
  expect(parseEtcdUrl('etcd://a,b:1,[::1]:65535/').endpoints).toEqual([
    { host: 'a', port: 2379 },
    { host: 'b', port: 1 },
    { host: '::1', port: 65_535 },
  ]);
});

test.each(['a:0', 'a:65536', 'a:b', ':2379', '::1', 'a,'])('rejects %s as an endpoint', (hosts) => {
  const rejection = {
    code: 'invalid-argument',
    message: expect.stringContaining('not a valid endpoint'),
  };
  expect(() => parseEtcdUrl(`etcd://${hosts}`)).toThrow(expect.objectContaining(rejection));
});

test('an etcds:// URL uses TLS even without TLS options', () => {
  expect(parseEtcdUrl('etcd://a').tls).toBeUndefined();
  expect(parseEtcdUrl('etcds://a').tls).toEqual({});
  expect(parseEtcdUrl('etcds://a', { tls: { ca: 'ca' } }).tls).toEqual({ ca: 'ca' });
});

test.each<[EtcdOptions, boolean]>([
  [{}, false],
  [{ tls: { ca: 'ca' } }, false],
  [{ user: 'app' }, true],
  [{ tls: { cert: 'certificate' } }, true],
  [{ tls: { pfx: 'archive' } }, true],
])('for the options %j, hasRestrictedRights returns %s', (options, isRestricted) => {
  expect(hasRestrictedRights(parseEtcdUrl('etcd://a', options))).toBe(isRestricted);
});
