import { expect, test } from 'vitest';

import { AuditThrottle, OVERFLOW_ACT } from './throttle.ts';

const init = (act: string): { act: string } => ({ act });
const MINUTE = 60_000;

test('the first act of a kind is written at once, repeats once a minute with their count', () => {
  const throttle = new AuditThrottle(0);
  expect(throttle.add('a', init('a'), 0)).toEqual([init('a')]);
  for (let i = 1; i <= 5; i++) expect(throttle.add('a', init('a'), i)).toEqual([]);
  expect(throttle.wakeMs).toBe(MINUTE);
  expect(throttle.due(MINUTE - 1)).toEqual([]);
  expect(throttle.due(MINUTE)).toEqual([{ act: 'a', times: 5 }]);
  expect(throttle.wakeMs).toBeUndefined();
});

test('a flood of different acts makes few entries, and their counts add up', () => {
  const throttle = new AuditThrottle(0);
  const HOURS = 4;
  const ATTEMPTS = 50_000;
  let entries = 0;
  let counted = 0;
  const count = (due: readonly { times?: number }[]): void => {
    entries += due.length;
    for (const { times = 1 } of due) counted += times;
  };
  for (let i = 0; i < ATTEMPTS; i++) {
    count(throttle.add(`from ${i}`, init('login'), (i * HOURS * 60 * MINUTE) / ATTEMPTS));
  }
  count(throttle.rest());
  expect(counted).toBe(ATTEMPTS);
  expect(entries).toBeLessThan(64 + HOURS * 60 + 64);
});

test('control: without a shared budget each act makes an entry', () => {
  const throttles = Array.from({ length: 1_000 }, () => new AuditThrottle(0));
  expect(throttles.flatMap((one) => one.add('a', init('a'), 0))).toHaveLength(1_000);
});

test('rest() returns everything that is not written yet', () => {
  const throttle = new AuditThrottle(0);
  for (let i = 0; i < 200; i++) throttle.add(`${i}`, init('a'), 0);
  throttle.add('0', init('a'), 1);
  const rest = throttle.rest();
  expect(rest.map(({ act, times }) => [act, times])).toEqual([
    ['a', 1],
    [OVERFLOW_ACT, 136],
  ]);
  expect(throttle.rest()).toEqual([]);
});
