/**
 * Injects known bugs from other lock clients into ours, one at a time. The simulation must catch
 * each one.
 *
 * The control runs the same seeds without a bug, and must not find anything.
 */
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { PLANTED_BUGS } from '../../suites/simulation/planted-bugs.ts';
import { runScenario } from '../../suites/simulation/scenario.ts';

/** How many seeds to try for each bug. It's far more than any bug needs, as the report shows. */
const SEEDS_MAX = 400;
const TTLS = 16;

export const experiment: Experiment = {
  about:
    "the simulation catches known bugs from other lock clients when they're injected into ours",
  async run({ seed, options, log }: Context): Promise<Report> {
    let caught = 0;
    let seedsNeeded = 0;
    for (const { name, seen, ...bug } of PLANTED_BUGS) {
      if (typeof options.only === 'string' && !name.includes(options.only)) continue;
      const found = await firstViolation(seed, bug);
      if (found) {
        caught++;
        seedsNeeded = Math.max(seedsNeeded, found.seed - seed + 1);
        log(`caught  ${name} (${seen})`);
        log(`        ${found.violation}`);
      } else log(`MISSED  ${name}, in ${SEEDS_MAX} seeds from ${seed}`);
    }
    const seeds = Math.max(seedsNeeded, 20);
    const clean =
      (await firstViolation(seed, {}, seeds)) ??
      (await firstViolation(seed, { backend: 'etcd' }, seeds));
    if (clean) log(`without a bug: ${clean.violation}`);
    const bugs = PLANTED_BUGS.length;
    return {
      ok: caught === bugs && !clean,
      results: { bugs, caught, 'seeds needed at most': seedsNeeded },
      control: { broke: caught > 0, 'violations without a bug': clean ? 1 : 0 },
    };
  },
};

async function firstViolation(
  seed: number,
  bug: Omit<Parameters<typeof runScenario>[0], 'seed'>,
  seeds = SEEDS_MAX,
): Promise<{ readonly seed: number; readonly violation: string } | undefined> {
  for (let i = 0; i < seeds; i++) {
    const result = await runScenario({ seed: seed + i, ttls: TTLS, ...bug });
    const [violation] = result.violations;
    if (violation) return { seed: seed + i, violation };
  }
  return undefined;
}
