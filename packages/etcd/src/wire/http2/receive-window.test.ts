import { expect, test } from 'vitest';
import { ReceiveWindow } from './receive-window.ts';

test('the peer may send exactly the window, and gets credit when half of it is free', () => {
  const window = new ReceiveWindow(100_000);
  expect(window.open()).toBe(100_000 - 65_535);
  expect(window.spend(100_000)).toBe(true);
  expect([window.credit(49_999), window.credit(1)]).toEqual([0, 50_000]);
  expect([window.spend(50_000), window.spend(1)]).toEqual([true, false]);
});

test('a window below the initial one is reached by withholding credit', () => {
  const window = new ReceiveWindow(1_000);
  expect([window.open(), window.spend(65_535), window.credit(65_535)]).toEqual([0, true, 1_000]);
});
