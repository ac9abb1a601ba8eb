import { expect, it } from 'vitest';
import { runScenario } from './scenario.ts';

it.each(['memory', 'etcd'] as const)(
  'the recipes keep their promises under simulated faults on %s',
  async (engine) => {
    let overlaps = 0;
    for (let seed = 1; seed <= 12; seed++) {
      const { violations, overlapsWithoutChecks } = await runScenario({ seed, engine, ttls: 16 });
      expect(violations).toEqual([]);
      overlaps += overlapsWithoutChecks;
    }
    expect(overlaps, 'control: holders that ignore their deadline').toBeGreaterThan(0);
  },
);

it('a seed repeats its run', async () => {
  expect(await runScenario({ seed: 5, ttls: 8 })).toEqual(await runScenario({ seed: 5, ttls: 8 }));
});
