/** Tests how quickly the dispatcher releases delayed jobs. The cases with real databases are in `test/suites/jobs`. */
import { setImmediate } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import type { Shutdown } from '../shutdown.ts';
import type { Statement } from '../store/statements.ts';
import { BATCH_ROWS, type Tables } from '../store/tables.ts';
import { Dispatcher } from './dispatcher.ts';

/** Starts a dispatcher with one job for each delay. `batches` records how many jobs each write released. */
async function dispatch(delaysMs: readonly number[]) {
  const clock = new ManualClock();
  const now = () => clock.now();
  const jobs = delaysMs.map((delayMs) => ({ due_at: now() + delayMs, ordering_hash: null }));
  const tables = {
    host: { clock, detach: (run: () => void) => run() },
    closed: new AbortController().signal,
    now,
    calendarNow: now,
    toCalendar: now,
    send: async ([first]: Statement[]) =>
      first?.kind === 'update'
        ? [jobs.splice(0, first.limit).length]
        : [now(), jobs.slice(0, BATCH_ROWS)],
  } as unknown as Tables;
  const shutdown = { attempts: { run: (round: () => unknown) => round() } } as Shutdown;
  const batches: number[] = [];
  const queue = { isWanted: true, offer: (_: string, count: number) => batches.push(count) };
  new Dispatcher({ tables, shutdown }, 'import', queue).wake('delayed');
  await setImmediate();
  return { clock, batches };
}

test('releases a backlog of due jobs without pausing between batches', async () => {
  const { batches } = await dispatch(Array(2 * BATCH_ROWS + 1).fill(0));
  expect(batches).toEqual([BATCH_ROWS, BATCH_ROWS, 1]);
});

test('releases jobs together if they become due within milliseconds of each other', async () => {
  const { clock, batches } = await dispatch([0, 1, 2, 3]);
  for (let ms = 0; ms < 50; ms++) {
    clock.advance(1);
    await setImmediate();
  }
  expect(batches).toEqual([1, 3]);
});
