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
  ['', 'write file:./path'],
  ['file:', 'write file:./path'],
  ['//host/locks', 'write file:./path'],
  ['file://host/locks', 'names no directory'],
  ['file:///var/locks?a', 'write %3F for ?'],
  [':memory:', 'write memory:'],
  ['db.internal', 'or ./db.internal for a directory'],
  ['DATABASE_URL', 'has no scheme'],
  ['db.internal/shop', 'has no scheme'],
  ['localhost', 'write etcd://localhost'],
  ['10.0.0.1', 'write etcd://10.0.0.1'],
])('"%s" is refused with advice', (url, advice) => {
  const refusal = { code: 'invalid-argument', message: expect.stringContaining(advice) };
  expect(() => pathOf(url)).toThrow(expect.objectContaining(refusal));
});
