import { expect, it } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import type { Driver } from './driver.ts';
import { Exchange } from './exchange.ts';

const answer = (era: number, h: number) =>
  JSON.stringify({ h, era, loss: 0, c: 'A', compacted: 0, due: null, a: [] });
const regressed = (era: number, revision: number) =>
  JSON.stringify({ regressed: ['A', era, revision, 5_000] });

/** Answers requests one after another, and records the position that each one requires. */
function exchangeWith(answers: readonly string[]) {
  const required: unknown[] = [];
  const closed: boolean[] = [];
  const run: Driver['run'] = async (sql, _, isWrong) => {
    required.push(JSON.parse(/\{.*\}/.exec(sql)![0]).seen);
    const result = answers[required.length - 1]!;
    closed.push(isWrong!(result));
    return result;
  };
  const driver = { run, close: async () => {} };
  const clock = new ManualClock();
  const exchange = new Exchange({ driver, schema: 's', clock, attemptMs: 1_000 });
  return { exchange, required, closed };
}

it('an answer of a former primary does not refuse the present one', async () => {
  const { exchange, required, closed } = exchangeWith([
    answer(1, 100),
    regressed(0, 90),
    answer(1, 101),
  ]);
  await exchange.ask('read', {});
  await expect(exchange.ask('read', {})).rejects.toMatchObject({
    fault: { code: 'era-regressed' },
  });
  await exchange.ask('read', {});
  expect(required).toEqual([undefined, ['A', 1, 100], ['A', 1, 100]]);
  // The next request gets another connection.
  expect(closed).toEqual([false, true, false]);
});

it('a restored store is refused until its era is raised, however far it continues', async () => {
  const { exchange, required } = exchangeWith([
    answer(1, 100),
    regressed(1, 90),
    regressed(1, 200),
    regressed(1, 300),
  ]);
  await exchange.ask('read', {});
  for (let i = 0; i < 3; i++) await expect(exchange.ask('read', {})).rejects.toThrow();
  expect(required.slice(2)).toEqual([
    ['A', 1, 5_000],
    ['A', 1, 5_000],
  ]);
  expect(exchange.eraWanted).toBe(2);
});

it('a standby refuses a write, which may be sent again on another connection', async () => {
  const { exchange, closed } = exchangeWith([JSON.stringify({ standby: true })]);
  await expect(exchange.ask('apply', {})).rejects.toMatchObject({
    fault: { code: 'unavailable', mayBeApplied: false, canRetry: true },
  });
  expect(closed).toEqual([true]);
});
