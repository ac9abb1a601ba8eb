/**
 * Runs schedules in several processes under faults: simulated, with one fault at each step of a tick, and in real
 * processes that are killed and stopped. Every tick must be done or reported, and none may have two effects. Hosts
 * with different time zones must agree about the ticks. `--part processes` runs one part only, and `--engine postgres` its
 * processes on a real server. The part `databases` does the same to `db.schedule`.
 *
 * Control: the same effects without the file guard, or outside the transaction. A process that was stopped then
 * writes its bill although another one has taken over the tick.
 */

import type { Context, Experiment, Report } from '../../../scripts/experiment.ts';
import { FaultCounts } from '../../suites/simulation/network.ts';
import { STORE_PACKAGES } from '../../support/stores/index.ts';
import { ENGINE_PACKAGES } from '../support/engines.ts';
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
  about: 'schedules of several processes: every tick is reported, none has two effects',
  needs: { ...ENGINE_PACKAGES, ...STORE_PACKAGES },
  async run(context: Context): Promise<Report> {
    const { part } = context.options;
    // Measuring the idle load takes more than a minute.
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
      control: { broke: twice > 0, 'ticks with two effects': twice },
    };
  },
};

const TICKS_OF_SEED = 100;
/** A short tick has ended after so many steps of the simulation. */
const STEPS = 120;
/** One in ten seeds shows the planted fault at least. */
const CONTROL_SEEDS = 20;

async function simulateFaults({ long, seed, options, log }: Context): Promise<Part> {
  const faults = new FaultCounts();
  const found: SimulationResult[] = [];
  const ticks = Number(options.ticks ?? (long ? 10_000 : 300));
  for (let i = 0; i * TICKS_OF_SEED < ticks; i++) {
    found.push(await simulate({ seed: seed + i, ticks: TICKS_OF_SEED, faults }));
  }
  const steps: number[] = [];
  for (let step = 0; step < STEPS; step += long ? 1 : 7) steps.push(step);
  for (const faultAtStep of steps) found.push(await simulate({ seed, ticks: 3, faultAtStep }));
  let twice = 0;
  for (let i = 0; i < CONTROL_SEEDS && twice === 0; i++) {
    twice += (await simulate({ seed: seed + i, ticks: 30, isUnrecorded: true })).violations.length;
  }
  const violations = found.flatMap((one) => one.violations);
  for (const violation of violations) log(violation);
  return {
    ok: violations.length === 0 && faults.hasAll() && found.some(({ takenOver }) => takenOver > 0),
    results: {
      'simulated ticks': found.reduce((sum, one) => sum + one.ticks, 0),
      'steps of a tick with a fault': steps.length,
      'ticks that were taken over': found.reduce((sum, one) => sum + one.takenOver, 0),
      ...faults.counts,
      violations: violations.length,
    },
    twice,
  };
}
