/** Tests that a busy guard lets other processes write to the same SQLite file. */

import { expect, onTestFinished, test, vi } from 'vitest';
import { realClock } from '../../base/node/system.ts';
import { GAP_MS, Pace } from './pace.ts';

test('back-to-back commits pause occasionally to let other writers in', async () => {
  let nowMs = 0;
  const gaps: number[] = [];
  onTestFinished(() => void vi.restoreAllMocks());
  vi.spyOn(realClock, 'now').mockImplementation(() => nowMs);
  vi.spyOn(realClock, 'wakeAt').mockImplementation((atMs, wake) => {
    gaps.push(atMs - nowMs);
    nowMs = atMs;
    queueMicrotask(wake);
    return () => {};
  });
  for (let commits = 0; commits < 10; commits++) {
    const pace = Pace.of('shop.db');
    await pace.waitForTurn();
    pace.noteLock();
    nowMs += 70;
    pace.noteUnlock();
  }
  expect(gaps).toEqual([GAP_MS, GAP_MS]);
});
