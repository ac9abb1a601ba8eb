/** Tests the output of `holdfast simulator`. */

import { afterEach, expect, test, vi } from 'vitest';
import { command } from './simulator.ts';

afterEach(() => void vi.restoreAllMocks());

async function print(...args: readonly string[]): Promise<string> {
  const log = vi.spyOn(console, 'log').mockImplementation(() => {});
  expect(await command.run(args)).toBe(0);
  return String(log.mock.lastCall);
}

test('a scenario is printed with a verdict for each variant, as text and as JSON', async () => {
  expect(await print('run', 'printer')).toMatch(
    /with fencing.*OK\. Every requirement was met.*without fencing.*job +0 +1 +1\n.*Broken\. Stale pages/s,
  );
  const [{ name, variants }] = JSON.parse(await print('run', 'printer', '--json'));
  expect(name).toBe('printer');
  expect(variants).toMatchObject([
    { verdict: { isBroken: false } },
    { verdict: { isBroken: true } },
  ]);
  expect(variants[0].figures[0]).toMatchObject({ theory: 0, measured: 0, agrees: true });
});

test('the cdn scenario is reported as broken because it leaves caches stale', async () => {
  expect(await print('run', 'cdn')).toMatch(
    /Broken\. Caches left stale: 18\.\d% \(must be 0%\)\.$/,
  );
});

test.each([
  [['run', 'printr'], 'Unknown scenario "printr". Choose one of: headsets'],
  [['run'], "Missing required argument 'scenario'"],
])('holdfast simulator %j is rejected', async (args, message) => {
  await expect(async () => command.run(args)).rejects.toThrow(message);
});
