/** Tests parsing the path or URL of a store's directory. */

import { resolve } from 'node:path';
import { expect, test } from 'vitest';
import { pathOf } from './directory-url.ts';

test.each([
  ['../locks', resolve('../locks')],
  ['file:./locks', resolve('locks')],
  ['./localhost', resolve('localhost')],
  ['file:/var/locks', '/var/locks'],
  ['FILE:///var/my%20locks', '/var/my locks'],
])('treats %s as a directory', (url, path) => {
  expect(pathOf(url)).toBe(path);
});

test.each([
  ['', 'Use file:./path'],
  ['file:', 'use the format file:./path'],
  ['//host/locks', 'use the format file:./path'],
  ['file://host/locks', "isn't a valid directory URL"],
  ['file:///var/locks?a', 'encode ? as %3F'],
  [':memory:', 'use "memory:"'],
  ['db.internal', 'or ./db.internal for a directory'],
  ['DATABASE_URL', 'has no scheme'],
  ['db.internal/shop', 'has no scheme'],
  ['undefined', 'has no scheme'],
  ['$URL', 'has no scheme'],
  ['port=5432 host=db', 'has no scheme'],
  ['postgres//db', 'has no scheme'],
  ['~/locks', 'Use the full path'],
  ['127.0.0.1:2379', 'Use etcd://127.0.0.1:2379'],
  ['db.internal:2379', 'Use etcd://db.internal:2379'],
  ['[::1]:2379', 'Use etcd://[::1]:2379'],
  ['localhost', 'Use etcd://localhost'],
  ['10.0.0.1', 'Use etcd://10.0.0.1'],
])('"%s" is rejected with a suggested fix', (url, advice) => {
  const refusal = { code: 'invalid-argument', message: expect.stringContaining(advice) };
  expect(() => pathOf(url)).toThrow(expect.objectContaining(refusal));
});

test.each(['"postgres://app:secret@db/shop"', ' etcd://a:2379', "'./locks'", 'URL=etcd://a'])(
  'rejects %s because of the characters before its scheme',
  (url) =>
    expect(() => pathOf(url)).toThrow(
      /^The backend URL has .* before its scheme\. Remove the extra characters\.$/,
    ),
);
