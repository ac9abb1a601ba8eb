import { Socket } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { ManualClock } from '../../../base/clock.ts';
import { InputScheduler } from './input-scheduler.ts';

test('a user is not delayed by anonymous clients from many networks, and none delays the event loop', async () => {
  const clock = new ManualClock();
  const scheduler = new InputScheduler(clock);
  const processed: string[] = [];
  const add = (name: string, isAnonymous: boolean, parts: number): void => {
    let left = parts;
    scheduler.add({ name, isAnonymous }, () => {
      processed.push(name);
      clock.advance(0.25);
      return --left > 0;
    });
  };
  for (let i = 0; i < 9; i++) add(`network ${i}`, true, 100);
  add('ann', false, 3);
  expect(processed.splice(0)).toEqual(['network 0']);
  await nextTurn();
  expect(processed.splice(0)).toEqual(['network 0', 'ann', 'network 1']);
  await nextTurn();
  expect(processed.splice(0)).toEqual(['ann', 'network 2']);
  await nextTurn();
  expect(processed).toEqual(['ann', 'network 3']);
});

test('clients without a login get shorter parts only while users are active', async () => {
  const clock = new ManualClock();
  const scheduler = new InputScheduler(clock);
  const partMs = (isAnonymous: boolean): number => {
    let given = 0;
    scheduler.add({ name: 'client', isAnonymous }, (ms) => {
      given = ms;
      return false;
    });
    return given;
  };
  expect([partMs(true), partMs(false), partMs(true)]).toEqual([1, 1, 0.2]);
  await nextTurn();
  clock.advance(10_000);
  expect(partMs(true)).toBe(1);
});

test('short requests are processed at once, but only for a millisecond of a turn', async () => {
  const clock = new ManualClock();
  const scheduler = new InputScheduler(clock);
  let processed = 0;
  for (let i = 0; i < 10; i++) {
    scheduler.add({ name: `network ${i}`, isAnonymous: true }, () => {
      processed++;
      clock.advance(0.25);
      return false;
    });
  }
  expect(processed).toBe(4);
  await nextTurn();
  expect(processed).toBe(8);
});

test('after a slow part, the input of other connections waits for the next turn', () => {
  const clock = new ManualClock();
  const scheduler = new InputScheduler(clock);
  let processed = 0;
  for (let i = 0; i < 10; i++) {
    scheduler.add({ name: `network ${i}`, isAnonymous: true }, () => {
      processed++;
      clock.advance(300);
      return false;
    });
  }
  expect(processed).toBe(1);
});

test('work that follows a part in the same turn also uses up the time for input', async () => {
  const clock = new ManualClock();
  const scheduler = new InputScheduler(clock);
  let processed = 0;
  for (let i = 0; i < 10; i++) {
    scheduler.add({ name: `network ${i}`, isAnonymous: true }, () => {
      processed++;
      return false;
    });
    await Promise.resolve().then(() => clock.advance(3));
  }
  expect(processed).toBe(1);
});

test('a storm of new connections does not delay an older one of the same client', async () => {
  const clock = new ManualClock();
  const scheduler = new InputScheduler(clock);
  const processed: string[] = [];
  const open = (name: string): (() => void) => {
    const schedule = scheduler.inputOf(new Socket());
    return () =>
      schedule(() => {
        processed.push(name);
        clock.advance(1);
        return false;
      });
  };
  const sendOnOld = open('old');
  clock.advance(5_000);
  for (let i = 0; i < 100; i++) open('new')();
  sendOnOld();
  while (scheduler.isBusy) await nextTurn();
  expect(processed.slice(0, 4)).toEqual(['new', 'new', 'old', 'new']);
});
