/** Tests without a database, in which the runner fakes all that it can, already while Holdfast is loaded. */
import { mkdtempSync } from 'node:fs';

afterEach(() => {
  jest.useRealTimers();
});

test('a schedule runs, and more locks than one turn of the engine takes', async () => {
  jest.useFakeTimers({ now: new Date('2030-01-01T01:59:00Z') });
  const hf = await require('holdfast').connect('memory:');
  const job = jest.fn();
  hf.schedule('nightly', '0 2 * * *', job);
  for (let i = 0; i < 300; i++) await hf.lock('a').run(() => {});
  await jest.advanceTimersByTimeAsync(120_000);
  expect(job).toHaveBeenCalledTimes(1);
  await hf.close();
});

test('a directory grants a lock', async () => {
  const hf = await require('holdfast').connect(mkdtempSync('./locks-'));
  expect(await hf.lock('a').run(() => 'held')).toBe('held');
  await hf.close();
});
