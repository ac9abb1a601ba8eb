/**
 * Tests the simulator. It compares each algorithm's costs with theory, runs each algorithm under
 * the faults it claims to tolerate, adds churn, and measures speed. The control is a set of classic
 * mistakes, each of which the simulator must find.
 *
 * Then it runs every variant of every scenario in the terminal (`simulator/verdicts.ts`) and in
 * Chromium (`simulator/page.ts`), and checks each verdict against its measurements. `--long` checks
 * the layout of every variant, not just the first one in each scenario. `--screenshots FOLDER`
 * saves screenshots.
 */

import {
  RING,
  type Topology,
  TREE,
} from '../../../packages/simulator/src/algorithms/mobile-token.ts';
import { findDamage, MISTAKES } from '../../../packages/simulator/src/broken.ts';
import { CATALOG } from '../../../packages/simulator/src/catalog.ts';
import { compareCosts, formatRows } from '../../../packages/simulator/src/cost-table.ts';
import { describeStep } from '../../../packages/simulator/src/trace.ts';
import { randomSetup, runTrial } from '../../../packages/simulator/src/trial.ts';
import type { Context, Experiment, Report, Results } from '../../../scripts/experiment.ts';
import { runChurn, withoutRepair } from './simulator/churn.ts';
import { checkPage } from './simulator/page.ts';
import { isFastEnough, measureSpeed } from './simulator/speed.ts';
import { checkVerdicts, runScenarios } from './simulator/verdicts.ts';

const SIZES = [4, 9, 16, 64];
const STEPS_MAX = 30;

export const experiment: Experiment = {
  about:
    'the simulator matches theory, and its verdicts match its measurements in terminal and browser',
  needs: { chromium: 'chromium' },
  run,
};

async function run(context: Context): Promise<Report> {
  const { log, long, seed } = context;
  const rows = compareCosts(SIZES);
  for (const line of formatRows(rows)) log(line);
  const unequal = rows.filter(({ isEqual }) => !isEqual).length;
  const trials = long ? 10_000 : 100;
  const failures = CATALOG.map((entry) => {
    const seeds = Array.from({ length: trials }, (_, i) => seed + i);
    const failed = seeds.filter((own) => runTrial(entry, randomSetup(entry, own)).length > 0);
    log(`${entry.name}: ${trials} seeds, failures with ${failed.join(', ') || 'none'}`);
    return failed.length;
  }).reduce((sum, count) => sum + count);
  const churnSeeds = Array.from({ length: trials / 5 }, (_, i) => seed + i);
  const failUnderChurn = (change: (topology: Topology) => Topology): number[] =>
    [RING, TREE].map(
      (topology) => churnSeeds.filter((own) => runChurn(change(topology), own).length > 0).length,
    );
  const [ring, tree] = failUnderChurn((topology) => topology);
  const unrepaired = failUnderChurn(withoutRepair);
  const control = findMistakes(context);
  const broke = control.broke && unrepaired.every((count) => count > 0);
  const speed = measureSpeed();
  const reports = await runScenarios();
  const terminal = await checkVerdicts(reports, context);
  const page = await checkPage(reports, context);
  return {
    ok:
      page.ok &&
      terminal.ok &&
      unequal === 0 &&
      failures === 0 &&
      ring === 0 &&
      tree === 0 &&
      broke,
    meetsTargets: isFastEnough(speed),
    results: {
      'costs compared with theory': rows.length,
      'costs that differ': unequal,
      'seeds for each algorithm': trials,
      'runs with a violation': failures,
      'seeds with churn': churnSeeds.length,
      'of these with a violation (ring, tree)': `${ring}, ${tree}`,
      'events per second': speed.eventsPerSecond,
      'events per second with checks': speed.checkedEventsPerSecond,
      'seconds for 1,000 simulated minutes': speed.minutesSeconds,
      ...terminal.results,
      ...page.results,
    },
    control: {
      ...control,
      'violations without repair (ring, tree)': unrepaired.join(', '),
      ...terminal.control,
      ...page.control,
      broke: broke && terminal.control.broke === true && page.control.broke === true,
    },
  };
}

/** Checks that each classic mistake causes damage, and that its corrected version causes none. */
function findMistakes({ log, long }: Context): Results & { readonly broke: boolean } {
  const seeds = Array.from({ length: long ? 10_000 : 200 }, (_, i) => i + 1);
  const longest = Math.max(
    ...MISTAKES.map((mistake) => {
      const trace = findDamage(mistake, mistake.seed) ?? [];
      const caught = seeds.filter((seed) => findDamage(mistake, seed)).length;
      const falseAlarms = seeds.filter((seed) => findDamage(mistake, seed, false)).length;
      log(`\n${mistake.name}: ${mistake.about}`);
      log(`${mistake.damage} with ${caught} of ${seeds.length} seeds, corrected ${falseAlarms}`);
      for (const step of trace) log(describeStep(step));
      return trace.length === 0 || falseAlarms > 0 ? Number.POSITIVE_INFINITY : trace.length;
    }),
  );
  return {
    what: `${MISTAKES.length} mistakes`,
    'steps of the longest trace': longest,
    broke: longest <= STEPS_MAX,
  };
}
