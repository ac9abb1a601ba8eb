import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { endOf } from '../../../base/abort.ts';
import { ManualClock } from '../../../base/clock.ts';
import { TimeSlicer } from './time-slicer.ts';

test('calls that end before their turn resume at once, and leave the queue', async () => {
  const slicer = new TimeSlicer(new ManualClock());
  const queueKey = { group: '', member: {} };
  const resumed: string[] = [];
  const wait = (name: string, { signal }: AbortController): void => {
    void slicer.turn(queueKey, endOf({ signal })).then(() => resumed.push(name));
  };
  const [open, ended] = [new AbortController(), new AbortController()];
  wait('first', open);
  for (let i = 0; i < 3; i++) wait('ended', ended);
  wait('last', open);
  ended.abort();
  wait('late', ended);
  await Promise.resolve();
  expect(resumed).toEqual(['ended', 'ended', 'ended', 'late']);
  await nextTurn();
  await nextTurn();
  expect(resumed.slice(4)).toEqual(['first', 'last']);
});
