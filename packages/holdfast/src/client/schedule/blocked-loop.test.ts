/** Tests a scheduled run that blocks the event loop for longer than its lock's TTL. */

import { expect, test } from 'vitest';
import { runOnce } from '#support/schedules.ts';
import { openMemoryBackend } from '../../backend/memory.ts';
import { ManualClock } from '../../base/clock.ts';
import { LockClient } from '../client.ts';
import type { ScheduledRun } from './scheduled-run.ts';

test.each([
  ['is recorded', (): boolean => true, 1, []],
  [
    'runs again if it noticed the loss, and the log says why',
    ({ grant }: ScheduledRun): boolean => grant.held,
    2,
    [expect.stringContaining('blocks the event loop')],
  ],
])('a run that blocks the event loop past the TTL %s', async (_, callback, attempt, errors) => {
  const clock = new ManualClock();
  await using backend = openMemoryBackend({ clock });
  const logged: string[] = [];
  const log = (level: string, line: string): unknown => level === 'error' && logged.push(line);
  await using locks = new LockClient(backend, { clock, log });
  const timer = setInterval(() => clock.advance(50), 1);
  const last = await runOnce(locks, 's', (run) => {
    if (run.attempt === 1) clock.skip(16_000);
    return callback(run);
  }).finally(() => clearInterval(timer));
  expect(last).toMatchObject({ state: 'completed', attempt });
  expect(logged).toEqual(errors);
});
