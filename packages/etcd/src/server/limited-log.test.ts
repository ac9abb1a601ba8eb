import { expect, test } from 'vitest';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { LimitedLog } from './limited-log.ts';

test('one line is logged in a second, with the number of lines dropped since the previous one', () => {
  const clock = new ManualClock();
  const lines: unknown[] = [];
  const log = new LimitedLog((...line) => void lines.push(line), clock);
  for (const [at, waitMs] of [0, 0, 500, 500, 60_000, 0].entries()) {
    clock.advance(waitMs);
    log.write('warn', 'failed', { at });
  }
  expect(lines).toEqual([
    ['warn', 'failed', { at: 0 }],
    ['warn', 'failed', { at: 3, unloggedBefore: 2 }],
    ['warn', 'failed', { at: 4 }],
  ]);
});
