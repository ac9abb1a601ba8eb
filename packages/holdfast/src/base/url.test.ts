/** Tests decoding URLs and formatting them for display. */

import { expect, test } from 'vitest';
import { decodeComponent, withoutCredentials } from './url.ts';

test.each([
  ['postgres://user:secret@host:5432/db', 'postgres://host:5432/db'],
  ['postgres://user:se@cr/et@host/db', 'postgres://host/db'],
  ['postgres://user:sec?ret@host/db', 'postgres://…'],
  ['postgres://host/db?password=P@ssw0rdTail', 'postgres://…'],
  ['postgres://user:secret@host/db?password=P@ss/word', 'postgres://…'],
  ['host:2379?password=P@ssw0rdTail', '…'],
  ['postgres://user:secret@host/db?sslmode=require', 'postgres://host/db'],
  ['postgres://host/db?password=secret', 'postgres://host/db'],
  ['user:secret@host:2379', 'host:2379'],
  ['./data/a@b', './data/a@b'],
])('%s is shown as %s', (url, shown) => {
  expect(withoutCredentials(url)).toBe(shown);
});

test("a URL component is decoded unless it's malformed", () => {
  expect(['a%40b', '100%'].map(decodeComponent)).toEqual(['a@b', '100%']);
});
