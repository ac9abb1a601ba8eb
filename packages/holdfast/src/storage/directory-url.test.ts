import { resolve } from 'node:path';
import { expect, test } from 'vitest';
import { pathOf } from './directory-url.ts';

test.each([
  ['../locks', resolve('../locks')],
  ['file:./locks', resolve('locks')],
  ['./localhost', resolve('localhost')],
  ['file:/var/locks', '/var/locks'],
  ['FILE:///var/my%20locks', '/var/my locks'],
])('%s names a directory', (url, path) => {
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
  ['localhost', 'Use etcd://localhost'],
  ['10.0.0.1', 'Use etcd://10.0.0.1'],
])('"%s" is rejected with a suggested fix', (url, advice) => {
  const refusal = { code: 'invalid-argument', message: expect.stringContaining(advice) };
  expect(() => pathOf(url)).toThrow(expect.objectContaining(refusal));
});
