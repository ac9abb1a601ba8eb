/**
 * Tests that don't use a database. The runner fakes everything it can, even while Holdfast is
 * loading.
 */
import { mkdtempSync } from 'node:fs';

afterEach(() => {
  jest.useRealTimers();
});

test('300 locks and a schedule work on the memory backend under fake timers', async () => {
  jest.useFakeTimers({ now: new Date('2030-01-01T01:59:00Z') });
  const locks = await require('holdfast').connect('memory:');
  const job = jest.fn();
  locks.schedule('nightly', '0 2 * * *', job);
  for (let i = 0; i < 300; i++) await locks.withLock('a', () => {});
  await jest.advanceTimersByTimeAsync(120_000);
  expect(job).toHaveBeenCalledTimes(1);
  await locks.close();
});

test('withLock works on the directory backend', async () => {
  const locks = await require('holdfast').connect(mkdtempSync('./locks-'));
  expect(await locks.withLock('a', () => 'held')).toBe('held');
  await locks.close();
});
