/** Runs the lock simulation briefly with fixed seeds. */

import { expect, it } from 'vitest';
import { runScenario } from './scenario.ts';

/**
 * The simulation is CPU-bound, so it can take many times longer on a busy machine. Stuck calls are
 * detected in simulated time, not by this timeout.
 */
const TEST_MS_MAX = 280_000;

it.each(['memory', 'etcd'] as const)(
  'the primitives keep their guarantees under simulated faults on %s',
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

it('the same seed produces the same run', async () => {
  expect(await runScenario({ seed: 5, ttls: 8 })).toEqual(await runScenario({ seed: 5, ttls: 8 }));
});
