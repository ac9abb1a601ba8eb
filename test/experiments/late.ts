/**
 * Delivers each request of every recipe twice, the second time up to a minute after the sender gave
 * up. The duplicate must have no effect: no second holder, no lost permit, no name that stays
 * taken, no wrong count.
 *
 * The short form runs in memory, the long form on every engine. The controls wrap bugs that our own
 * recipes have had.
 */
import type { Context, Experiment, Report } from '../../scripts/experiment.ts';
import { PLANTED_BUGS, type PlantedBug } from '../suites/simulation/planted-bugs.ts';
import { OwnLeaseIds } from './late/own-lease-ids.ts';
import { runLate, type Store } from './late/run.ts';
import { inMemory, onEtcd, onFiles, onPostgres } from './late/stores.ts';

const SHORT_RUNS = 200;
const CONTROL_RUNS = 300;
const SHOWN_MAX = 20;

interface Series {
  readonly name: string;
  readonly runs: number;
  start(context: Context): Store | Promise<Store>;
}

const SHORT: readonly Series[] = [{ name: 'in memory', runs: SHORT_RUNS, start: () => inMemory }];
const LONG: readonly Series[] = [
  { name: 'in memory', runs: 10_000, start: () => inMemory },
  { name: 'on files', runs: 200, start: onFiles },
  { name: 'on etcd', runs: 100, start: onEtcd },
  { name: 'on PostgreSQL', runs: 100, start: onPostgres },
];

type Bug = Pick<PlantedBug, 'name' | 'wrap'>;

const BUGS: readonly Bug[] = [
  ...PLANTED_BUGS.filter(({ name }) => name.includes('after its attempt')),
  // A late copy of the request recreates a lease that has ended, and late copies of writes are applied.
  { name: 'the client chooses the ids of its leases', wrap: (engine) => new OwnLeaseIds(engine) },
];

export const experiment: Experiment = {
  about: 'every request of every recipe delivered twice, the second time up to a minute late',
  needs: { etcd: 'etcd-server', postgres: 'postgresql-15' },
  async run(context: Context): Promise<Report> {
    const { long, options, log } = context;
    const sum = { calls: 0, 'calls that were given up or refused': 0, violations: 0 };
    const runsOf: Record<string, number> = {};
    const control: Record<string, number> = {};
    for (const { name, runs, start } of long ? LONG : SHORT) {
      const store = await start(context);
      const count = Number(options.runs ?? runs);
      for (let i = 0; i < count; i++) {
        const { calls, refused, violations } = await runLate(seedOf(context, i), store);
        sum.calls += calls;
        sum['calls that were given up or refused'] += refused;
        for (const one of violations) if (sum.violations++ < SHOWN_MAX) log(`${name}, ${one}`);
      }
      log(`${count} runs ${name}, ${sum.violations} violations so far`);
      runsOf[`runs ${name}`] = count;
      for (const bug of BUGS)
        control[`runs ${name} until it shows: ${bug.name}`] = await runsUntil(bug, store, context);
    }
    const broke = Object.values(control).every((needed) => needed > 0);
    return {
      ok: sum.violations === 0 && broke,
      results: { ...runsOf, ...sum },
      control: { broke, ...control },
    };
  },
};

function seedOf({ seed }: Context, run: number): number {
  return (seed + run) % 2 ** 31;
}

/** Returns -1 if the bug does not show. */
async function runsUntil({ name, wrap }: Bug, store: Store, context: Context): Promise<number> {
  for (let i = 0; i < CONTROL_RUNS; i++) {
    const [violation] = (await runLate(seedOf(context, i), store, wrap)).violations;
    if (violation === undefined) continue;
    context.log(`control, ${name}: ${violation}`);
    return i + 1;
  }
  return -1;
}
