import { expect, test } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { openMemoryEngine } from '../../engine/memory.ts';
import { Client } from '../client.ts';
import type { Tick } from './tick.ts';

test.each([
  ['is recorded', (): boolean => true, 1, []],
  [
    'runs again if it has seen its signal, and the log says why',
    ({ grant }: Tick): boolean => grant.held,
    2,
    [expect.stringContaining('work that blocks the event loop')],
  ],
])('a job that has blocked the event loop past the TTL %s', async (_, work, attempts, errors) => {
  const clock = new ManualClock();
  await using engine = openMemoryEngine({ clock });
  const logged: string[] = [];
  const log = (level: string, line: string): unknown => level === 'error' && logged.push(line);
  await using hf = new Client(engine, { clock, log });
  const schedule = hf.schedule('s', '0 0 1 1 *', (tick) => {
    if (tick.attempt === 1) clock.skip(16_000);
    return work(tick);
  });
  const timer = setInterval(() => clock.advance(50), 1);
  const report = await schedule.run().finally(() => clearInterval(timer));
  expect(report).toMatchObject({ state: 'done', attempts });
  expect(logged).toEqual(errors);
});
