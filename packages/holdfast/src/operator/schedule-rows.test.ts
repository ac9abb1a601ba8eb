/** Tests how schedules are displayed to operators. */

import { expect, it } from 'vitest';
import { fromDatabaseSchedule } from './schedule-rows.ts';

const NEW = {
  name: 'billing',
  cron: '0 2 1 * *',
  timeZone: 'UTC',
  nextMs: 0,
  isPaused: false,
  isLate: false,
  last: undefined,
  lastCompletedMs: undefined,
  earlierItems: {},
};

it.each([
  [{}, { state: 'waiting', latest: '', hasFailures: false, isResumable: false }],
  [{ isLate: true }, { state: 'late' }],
  [{ isLate: true, isPaused: true }, { state: 'paused' }],
  [
    { earlierItems: { failed: 2 } },
    { latest: 'jobs from earlier runs: 2 failed', hasFailures: true },
  ],
])('a schedule with %j is shown as %j', (report, row) => {
  expect(fromDatabaseSchedule({ ...NEW, ...report })).toMatchObject(row);
});
