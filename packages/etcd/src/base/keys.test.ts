import { utf8 } from 'holdfast/internal';
import { expect, test } from 'vitest';
import { printable } from './keys.ts';

test('a key is shown as text only when all of it can be read', () => {
  expect(printable(utf8('orders/42'))).toBe('orders/42');
  expect(printable(Uint8Array.of(0x61, 0))).toBe('0x6100');
  expect(printable(new Uint8Array(2_000_000))).toBe(`0x${'00'.repeat(512)}…`);
});
