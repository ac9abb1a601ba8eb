import { expect, it } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { deferred } from '../../base/deferred.ts';
import { isHealthy } from './health.ts';

const fail = (): never => {
  throw new Error('the database is gone');
};

it.each([
  ['is missing', undefined, true],
  ['returns true', () => true, true],
  ['returns false', () => false, false],
  ['throws', fail, false],
  ['rejects', async () => fail(), false],
])('a health check that %s', async (_, healthy, expected) => {
  expect(await isHealthy(new ManualClock(), { healthy }, 6_000)).toBe(expected);
});

it.each([
  [999, true],
  [1_000, false],
])('a health check may take a sixth of the TTL: %d ms of 6 s', async (ms, expected) => {
  const clock = new ManualClock();
  const answer = deferred<boolean>();
  const checking = isHealthy(clock, { healthy: () => answer.promise }, 6_000);
  clock.advance(ms);
  answer.resolve(true);
  expect(await checking).toBe(expected);
});
