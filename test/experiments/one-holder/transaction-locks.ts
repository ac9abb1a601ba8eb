/**
 * Four processes mix transaction locks, joined locks, leases with `withFence`, and readers on five
 * lock names. They use all three isolation levels, with and without PgBouncer. Processes are paused
 * and killed, and the server crashes and fails over to a synchronous standby. Each fault is
 * injected once while every kind of holder is waiting to write, and once under full load.
 *
 * Updates must survive, holders that commit must never overlap, and the workload must resume after
 * each fault. The two controls each remove one check from the installed SQL (see `schedules.ts`).
 */
import type { Experiment, Report } from '../../../scripts/experiment.ts';
import { findViolations, isAcknowledged, listWays, WAYS } from './transaction-locks/audit.ts';
import { catchHolders, FAULTS } from './transaction-locks/faults.ts';
import { ROUTES, type Run } from './transaction-locks/fleet.ts';
import { Load } from './transaction-locks/load.ts';
import { ISOLATIONS } from './transaction-locks/messages.ts';
import { runSchedule, SCHEDULES, withEdits } from './transaction-locks/schedules.ts';
import { openWorld, query, readEntries, type World } from './transaction-locks/world.ts';

const LONG_ROUNDS = 8;

export const experiment: Experiment = {
  about:
    'transaction locks, leases, and readers safely share names through pauses, crashes, and failover',
  needs: { initdb: 'postgresql', pgbouncer: 'pgbouncer' },
  async run(context) {
    const world = await openWorld(context);
    context.log(`PostgreSQL ${(await query(world, 'show server_version'))[0]!.server_version}`);
    const arranged = await proveSchedules(world);
    const mixed = await proveMix(world);
    return {
      ok: arranged.ok && mixed.ok,
      results: { ...mixed.results, ...arranged.results },
      control: arranged.control,
    };
  },
};

async function proveSchedules(world: World): Promise<Report> {
  const results: Record<string, string> = {};
  const control: Record<string, string> = {};
  let [hasHeld, broke] = [true, true];
  for (const [part, schedule] of Object.entries(SCHEDULES)) {
    const { harm, edits } = schedule;
    const [cases, runs] = await runSchedule(world, schedule);
    const [, controlRuns] = await withEdits(world, edits, () => runSchedule(world, schedule));
    const entries = await readEntries(world);
    const [found, foundInControl] = [runs, controlRuns].map((one) => findViolations(one, entries));
    results[`${part}: ${harm}`] = `${found![harm]} of ${cases}`;
    control[`unless ${part}: ${harm}`] = `${foundInControl![harm]} of ${cases}`;
    hasHeld &&= Object.values(found!).every((count) => count === 0);
    broke &&= foundInControl![harm] === cases;
  }
  return { ok: hasHeld && broke, results, control: { ...control, broke } };
}

async function proveMix(world: World): Promise<Omit<Report, 'control'>> {
  const { context, fleet } = world;
  const first = fleet.runs.length;
  const load = new Load(world);
  load.start();
  await load.waitForProgress('at the start');
  const rounds = context.long ? LONG_ROUNDS : 1;
  for (let round = 0; round < rounds; round++) {
    for (const fault of Object.keys(FAULTS)) {
      for (const isAimed of [true, false]) await strike(world, load, { fault, isAimed, round });
    }
  }
  await fleet.until(() => countCommits(fleet.runs.slice(first)).isComplete, 'commits of each kind');
  await load.stop();
  const runs = fleet.runs.slice(first);
  const violations = findViolations(runs, await readEntries(world));
  return {
    ok: Object.values(violations).every((count) => count === 0),
    results: { 'faults of each kind': 2 * rounds, ...countCommits(runs).counts, ...violations },
  };
}

async function strike(
  world: World,
  load: Load,
  { fault, isAimed, round }: { fault: string; isAimed: boolean; round: number },
): Promise<void> {
  const { context, fleet, workers } = world;
  const sinceMs = performance.now();
  const victims = [round, round + 1].map((i) => workers[i % workers.length]!);
  let caught: Run[] = [];
  const aim = async (): Promise<void> => {
    if (isAimed) caught = await catchHolders(world, victims);
  };
  await FAULTS[fault]!(world, { load, victims, aim });
  const results = await Promise.all(caught.map((run) => fleet.finish(run)));
  // A lease may survive a server fault. A transaction can't, and nothing survives a long pause.
  const mustFail = caught.filter(({ job }) => job.kind === 'withLock' || fault === 'pause');
  if (mustFail.some(isAcknowledged)) throw new Error(`a holder has outlasted the ${fault}`);
  await load.waitForProgress(`after a ${fault}`);
  const ends = results.map((result) => ('code' in result ? result.code : result.outcome));
  const moment = isAimed ? `of holders (${ends.join(', ')})` : 'in full flow';
  context.log(`${fault} ${moment}: over after ${Math.round(performance.now() - sinceMs)} ms`);
}

/**
 * Counts the commits for each way of holding a lock. Each must commit with and without PgBouncer,
 * at every isolation level that it supports.
 */
function countCommits(runs: readonly Run[]): { counts: Report['results']; isComplete: boolean } {
  const counts: Record<string, string> = {};
  let isComplete = true;
  for (const way of WAYS) {
    const own = runs.filter((run) => listWays(run).includes(way));
    const levels = /transaction|joined/.test(way) ? ISOLATIONS.slice(0, 1) : ISOLATIONS;
    const parts = ROUTES.map((route) => {
      const perLevel = levels.map(
        (level) =>
          own.filter((run) => run.worker.route === route && run.job.isolation === level).length,
      );
      isComplete &&= !perLevel.includes(0);
      return `${route} ${perLevel.join(' + ')}`;
    });
    counts[`${way} committed`] = parts.join(', ');
  }
  return { counts, isComplete };
}
