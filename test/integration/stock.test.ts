/** Random histories of a stock. This is the short form of `npm run prove -- stock`. */
import { expect, it } from 'vitest';
import { runHistory } from '../experiments/stock/history.ts';

const HISTORIES = 12;
const seed = Date.now() % 2 ** 31;

it('a stock never falls below zero and loses no unit, with offline and lost processes', async () => {
  let sales = 0;
  for (let i = 0; i < HISTORIES; i++) {
    const result = await runHistory({ seed: seed + i, fenced: true });
    expect(result, `seed ${seed + i}`).toMatchObject({ oversold: 0, missing: 0, finished: true });
    sales += result.sales;
  }
  expect(sales).toBeGreaterThan(HISTORIES);
}, 120_000);

it('control: without a check of the tokens, shares that were taken back are used twice', async () => {
  for (let i = 0; i < HISTORIES; i++) {
    if ((await runHistory({ seed: i, fenced: false })).oversold > 0) return;
  }
  expect.fail('no seat was sold twice');
}, 120_000);
