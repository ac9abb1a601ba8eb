/**
 * Tests schedules that several processes share. It injects simulated faults at each step of a run,
 * and also kills and pauses real processes. A run must never commit twice, an interrupted run must
 * finish, and the schedule must resume. Hosts in different time zones must agree on when runs are
 * due.
 *
 * `--part processes` runs just that part, and `--backend postgres` points its processes at a real
 * server. The `databases` part applies the same faults to `holdfast.schedule`.
 *
 * Control: the same writes without the file guard, or outside the transaction. A paused process
 * then writes its bill even though another process took over the run.
 */

import { STORE_PACKAGES } from '#support/stores/index.ts';
import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { FaultCounts } from '../../suites/simulation/network.ts';
import { BACKEND_PACKAGES } from '../support/backends.ts';
import { runOnDatabases } from './cron/databases.ts';
import { compareHosts } from './cron/hosts.ts';
import type { Part } from './cron/part.ts';
import { runProcesses } from './cron/processes.ts';
import { type SimulationResult, simulate } from './cron/simulation.ts';
import { measureSpeed } from './cron/speed.ts';

const PARTS: Readonly<Record<string, (context: Context) => Promise<Part>>> = {
  simulation: simulateFaults,
  hosts: compareHosts,
  processes: runProcesses,
  databases: runOnDatabases,
  speed: measureSpeed,
};

export const experiment: Experiment = {
  about: 'a scheduled run never commits twice across processes, and runs resume after every fault',
  needs: { ...BACKEND_PACKAGES, ...STORE_PACKAGES },
  async run(context: Context): Promise<Report> {
    const { part } = context.options;
    // Only long runs include the `speed` part, because measuring idle load takes over a minute.
    const all = Object.keys(PARTS).filter((name) => context.long || name !== 'speed');
    const names = typeof part === 'string' ? [part] : all;
    const parts: Part[] = [];
    for (const name of names) {
      const run = PARTS[name];
      if (!run) throw new Error(`--part takes one of ${Object.keys(PARTS).join(', ')}`);
      context.log(`part ${name}`);
      parts.push(await run(context));
    }
    const twice = parts.reduce((sum, one) => sum + (one.twice ?? 0), 0);
    const isControlled = parts.some((one) => one.twice !== undefined);
    return {
      ok: parts.every(({ ok }) => ok) && (twice > 0 || !isControlled),
      meetsTargets: parts.every(({ meetsTargets = true }) => meetsTargets),
      results: Object.assign({}, ...parts.map(({ results }) => results)),
      control: { broke: twice > 0, 'runs that committed twice': twice },
    };
  },
};

const RUNS_PER_SEED = 100;
/** Enough simulation steps to cover a quick scheduled run from start to finish. */
const STEPS = 120;
/** How many seeds the control may try. At least one seed in ten shows the damage. */
const CONTROL_SEEDS = 20;

async function simulateFaults({ long, seed, options, log }: Context): Promise<Part> {
  const faults = new FaultCounts();
  const found: SimulationResult[] = [];
  const runs = Number(options.runs ?? (long ? 10_000 : 300));
  for (let i = 0; i * RUNS_PER_SEED < runs; i++) {
    found.push(await simulate({ seed: seed + i, runs: RUNS_PER_SEED, faults }));
  }
  const steps: number[] = [];
  for (let step = 0; step < STEPS; step += long ? 1 : 7) steps.push(step);
  for (const faultAtStep of steps) found.push(await simulate({ seed, runs: 3, faultAtStep }));
  let twice = 0;
  for (let i = 0; i < CONTROL_SEEDS && twice === 0; i++) {
    const { violations } = await simulate({ seed: seed + i, runs: 30, isUnguarded: true });
    twice += violations.filter((text) => text.includes('was billed')).length;
  }
  const violations = found.flatMap((one) => one.violations);
  for (const violation of violations) log(violation);
  return {
    ok: violations.length === 0 && faults.hasAll() && found.some(({ takenOver }) => takenOver > 0),
    results: {
      'simulated runs that committed': found.reduce((sum, one) => sum + one.bills, 0),
      'steps of a run with a fault': steps.length,
      'runs that were taken over': found.reduce((sum, one) => sum + one.takenOver, 0),
      ...faults.counts,
      violations: violations.length,
    },
    twice,
  };
}
