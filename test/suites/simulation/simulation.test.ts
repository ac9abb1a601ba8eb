import { expect, it } from 'vitest';
import { runScenario } from './scenario.ts';

/** The simulation only computes, so a busy machine multiplies its time. Its own clock tells whether a call is stuck. */
const TEST_MS_MAX = 280_000;

it.each(['memory', 'etcd'] as const)(
  'the primitives keep their promises under simulated faults on %s',
  async (backend) => {
    let overlaps = 0;
    for (let seed = 1; seed <= 12; seed++) {
      const { violations, overlapsWithoutChecks } = await runScenario({ seed, backend, ttls: 16 });
      expect(violations).toEqual([]);
      overlaps += overlapsWithoutChecks;
    }
    expect(overlaps, 'control: holders that ignore their deadline').toBeGreaterThan(0);
  },
  TEST_MS_MAX,
);

it('a seed repeats its run', async () => {
  expect(await runScenario({ seed: 5, ttls: 8 })).toEqual(await runScenario({ seed: 5, ttls: 8 }));
});
