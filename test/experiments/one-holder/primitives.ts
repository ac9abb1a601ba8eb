/**
 * Runs the real primitives in simulated time with pauses, partitions, lost and late messages, and
 * clock drift. The control counts how often two holders would overlap if they ignored their
 * deadlines. Every third seed runs the etcd adapter, with the faults beneath it.
 */

import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { FaultCounts } from '../../suites/simulation/network.ts';
import { runScenario } from '../../suites/simulation/scenario.ts';

const SHORT_SEEDS = 200;
const LONG_SEEDS = 10_000;
const YEAR_MS = 365.25 * 24 * 3_600_000;
const SHOWN_MAX = 20;

export const experiment: Experiment = {
  about:
    'locks, elections, and counters stay correct under simulated faults, and tokens keep increasing',
  async run({ long, seed, options, log }: Context): Promise<Report> {
    const seeds = Number(options.seeds ?? (long ? LONG_SEEDS : SHORT_SEEDS));
    const sum = { simulatedMs: 0, steps: 0, grants: 0, losses: 0, overlaps: 0, violations: 0 };
    const faults = new FaultCounts();
    for (let i = 0; i < seeds; i++) {
      const own = (seed + i) % 2 ** 31;
      const backend = own % 3 === 0 ? 'etcd' : 'memory';
      const result = await runScenario({ seed: own, backend, faults, ttls: long ? 40 : 16 });
      sum.simulatedMs += result.simulatedMs;
      sum.steps += result.steps;
      sum.grants += result.grants;
      sum.losses += result.losses;
      sum.overlaps += result.overlapsWithoutChecks;
      for (const violation of result.violations) {
        if (sum.violations++ < SHOWN_MAX) log(`${backend}, ${violation}`);
      }
      if ((i + 1) % 500 === 0) log(`${i + 1} seeds, ${sum.violations} violations`);
    }
    const years = sum.simulatedMs / YEAR_MS;
    const broke = sum.overlaps > 0;
    return {
      ok: sum.violations === 0 && faults.hasAll() && broke && (!long || years >= 1),
      results: {
        seeds,
        'first seed': seed,
        violations: sum.violations,
        'simulated years': Number(years.toFixed(3)),
        steps: sum.steps,
        grants: sum.grants,
        'grants lost to faults': sum.losses,
        ...faults.counts,
      },
      control: {
        broke,
        'steps with two holders that ignore their deadline': sum.overlaps,
      },
    };
  },
};
