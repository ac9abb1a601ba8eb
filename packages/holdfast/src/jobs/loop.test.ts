/** Tests which errors a background loop logs. */

import { setImmediate } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { ManualClock } from '../base/clock.ts';
import { HoldfastError } from '../model/errors.ts';
import { Loop } from './loop.ts';
import type { Tables } from './store/tables.ts';

const TIMEOUT = new HoldfastError('unavailable', 'no response');
const DENIED = new HoldfastError('permission-denied', 'no access');

/** Runs one round for each outcome, and returns what the loop logged. */
async function runRounds(outcomes: (Error | 'ok')[]): Promise<string[]> {
  const clock = new ManualClock();
  const logs: string[] = [];
  const log = (_: string, text: string) => logs.push(text);
  const host = { clock, log, holder: 'worker', detach: (run: () => void) => run() };
  const tables = { host, closed: new AbortController().signal } as unknown as Tables;
  const loop = new Loop(tables, 'poll for jobs', async () => {
    const outcome = outcomes.shift();
    if (outcome !== 'ok') throw outcome;
    return 1_000;
  });
  await loop.runOnce();
  while (outcomes.length > 0) {
    clock.advance(1_000);
    await setImmediate();
  }
  return logs;
}

test("doesn't log a timeout if the retry succeeds", async () => {
  expect(await runRounds([TIMEOUT, 'ok', TIMEOUT, 'ok'])).toEqual([]);
});

test('logs once if the retries time out too', async () => {
  expect(await runRounds([TIMEOUT, TIMEOUT, TIMEOUT])).toEqual([
    expect.stringMatching(/poll for jobs.*no response/),
  ]);
});

test("logs an error that isn't temporary right away", async () => {
  expect(await runRounds([DENIED])).toEqual([expect.stringContaining('no access')]);
});
