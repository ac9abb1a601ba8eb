/** Generates a sequence of actions, runs it, and then waits for everything to settle. */
import * as fc from 'fast-check';
import { seededRandom } from '../../../packages/holdfast/src/base/random.ts';
import {
  ACTIONS,
  type Context,
  get,
  letTimePass,
  list,
  resolveEffect,
  resume,
  runDueJobs,
  skipAhead,
  type Topic,
} from './actions.ts';
import { SCHEDULE, startReplica } from './application.ts';
import type { Database } from './databases.ts';
import type { Listed, Settings } from './history.ts';
import * as inputs from './inputs.ts';
import { LongList } from './long-list.ts';
import { findViolation, type Violation } from './promises.ts';
import { START_MS } from './simulation.ts';
import { REPLICA_NAMES, type ReplicaName, World } from './world.ts';

interface Step {
  readonly action: string;
  readonly on: ReplicaName;
  readonly input: unknown;
  /** Whether the replica's network becomes slow for a while. */
  readonly isSlow: boolean;
  /** How long to run before the next action starts. A short gap makes the two overlap. */
  readonly gapMs: number;
  /** Seeds the network delays during `gapMs`. */
  readonly seed: number;
}

export interface Sequence {
  readonly settings: Settings;
  readonly steps: readonly Step[];
}

export interface Outcome {
  readonly violation: Violation | undefined;
  readonly lines: readonly string[];
  readonly counts: Readonly<Record<string, number>>;
}

const USUAL: inputs.Mix = {
  slowNetwork: 5,
  orderingKey: 50,
  uniqueKey: 10,
  sharedId: 15,
  sync: 20,
  effect: 15,
  giveUp: 10,
  sleep: 0,
  startsOver: 25,
  atMostOnce: 15,
  onFailure: 50,
  workerFalse: 0,
};
const ONLY_RETRIES = { effect: 0, wait: 0, operate: 0, fault: 0 };
const FAILING_IN_LINE = { orderingKey: 95, uniqueKey: 0, sync: 0, effect: 0, giveUp: 50 };
const ON_DEMAND = { workerFalse: 90, sleep: 10, giveUp: 25, atMostOnce: 25 };
/**
 * If every sequence had a bit of everything, few would get deep into anything. So each sequence has
 * a theme, which multiplies the weights of some topics and changes the mix of jobs.
 */
const THEMES: readonly (Partial<Record<Topic, number>> & { mix?: Partial<inputs.Mix> })[] = [
  { failure: 1 },
  { fault: 0, time: 0, mix: { slowNetwork: 0, startsOver: 60 } },
  { schedule: 3, effect: 0 },
  { ...ONLY_RETRIES, retryFailed: 2, includeOrdered: 0, mix: FAILING_IN_LINE },
  {
    ...ONLY_RETRIES,
    retryFailed: 0,
    includeOrdered: 2,
    mix: { ...FAILING_IN_LINE, slowNetwork: 30 },
  },
  { effect: 0, wait: 4, fault: 2, time: 2, mix: { sharedId: 50, effect: 0 } },
  { effect: 0, wait: 2, mix: { orderingKey: 95, sync: 90, effect: 0 } },
  { effect: 4, fault: 2, time: 2, mix: { effect: 80 } },
  { enqueue: 0, operate: 0, retryFailed: 0, includeOrdered: 0, effect: 3, fault: 2 },
  {
    ...ONLY_RETRIES,
    failure: 6,
    time: 0,
    mix: { onFailure: 100, giveUp: 70, atMostOnce: 0, sync: 0 },
  },
  { effect: 0, failure: 4, fault: 3, mix: { onFailure: 90, giveUp: 70, atMostOnce: 40 } },
  {
    effect: 0,
    operate: 2,
    retryFailed: 2,
    look: 3,
    fault: 2,
    mix: { uniqueKey: 85, orderingKey: 30, giveUp: 50 },
  },
  {
    effect: 0,
    operate: 3,
    retryFailed: 3,
    look: 3,
    fault: 0,
    time: 0,
    mix: {
      uniqueKey: 85,
      orderingKey: 30,
      giveUp: 120,
      sleep: 15,
      sync: 5,
      effect: 0,
      sharedId: 0,
      atMostOnce: 0,
    },
  },
  { effect: 0, wait: 0, runDueJobs: 14, failure: 1, fault: 2, mix: ON_DEMAND },
  { runDueJobs: 14, schedule: 1, mix: { ...ON_DEMAND, effect: 30 } },
];
const STEPS = 64;
const SLOW_MS = 4_000;
/** When the faults stop, a deployment or a slow message can still be underway for this long. */
const UNDERWAY_MS_MAX = 8_000;
/**
 * Once the faults have stopped, everything has to settle within this many rounds of two seconds.
 */
const ROUNDS_MAX = 150;
/**
 * If no worker has `onFailure`, a job backs off for about four minutes before it fails without that handler. Jobs with the same
 * ordering key wait their turn, so the deadline moves by this many rounds once a job has failed that way.
 */
const ROUNDS_PER_MISSING_HANDLER = 120;
const UNSETTLED = ['delayed', 'waiting', 'running', 'in-doubt'];

export const sequences: fc.Arbitrary<Sequence> = fc.oneof(
  ...THEMES.map((theme) => {
    const mix = { ...USUAL, ...theme.mix };
    const steps = Object.entries(ACTIONS).map(([name, { topic, weight, input }]) => ({
      weight: weight * ({ schedule: 0, failure: 0, ...theme }[topic] ?? 1),
      arbitrary: fc.record({
        action: fc.constant(name),
        on: fc.constantFrom(...REPLICA_NAMES),
        input: input(mix),
        isSlow: inputs.chance(mix.slowNetwork),
        gapMs: fc.constantFrom(1_200, 200, 100, 50, 20, 20, 5, 0),
        seed: fc.noShrink(fc.nat()),
      }),
    }));
    return fc.record({
      steps: new LongList(fc.oneof(...steps), STEPS),
      settings: inputs.settings(mix),
    });
  }),
);

export async function runSequence(
  database: Database,
  { settings, steps }: Sequence,
): Promise<Outcome> {
  const hasSchedule = steps.some(({ action }) => ACTIONS[action]!.topic === 'schedule');
  const world = new World(database, { hasSchedule });
  await database.clear();
  const uninstall = world.network.install();
  try {
    for (const name of REPLICA_NAMES) await startReplica(world, name, settings);
    for (const step of steps) await takeStep(world, step);
    const violation = await settle(world);
    return { violation, lines: [...world.history.lines], counts: { ...world.counts } };
  } finally {
    await shutDown(world).finally(uninstall);
  }
}

async function takeStep(world: World, step: Step): Promise<void> {
  const { action, on, input, isSlow, gapMs, seed } = step;
  await restartCrashed(world);
  const replica = world.replicas.get(on)!;
  const { topic, run } = ACTIONS[action]!;
  world.simulation.random = seededRandom(seed);
  if (isSlow) {
    replica.process.slowUntilMs = world.simulation.nowMs + SLOW_MS;
    world.noteTrouble(`${on} has a slow network for ${SLOW_MS} ms`, SLOW_MS + 2_000);
  }
  if (topic === 'time' || !replica.process.isFrozen)
    await run({ world, replica, count: () => world.count(action) }, input as never);
  await world.simulation.run(gapMs);
}

async function restartCrashed(world: World): Promise<void> {
  for (const { name, process, settings } of world.replicas.values())
    if (process.frozenUntilMs === Infinity) await startReplica(world, name, settings);
}

/**
 * Stops the faults and waits for every job to settle, acting as an operator who resolves any effect
 * that's in doubt.
 */
async function settle(world: World): Promise<Violation | undefined> {
  const { history, simulation } = world;
  await stopFaults(world);
  const context = { world, replica: world.replicas.get('api')!, count() {} };
  let stuck: string[] = [];
  let roundsMax = ROUNDS_MAX;
  for (let round = 0; round < roundsMax; round++) {
    await simulation.run(250);
    const violation = round % 8 === 0 ? findViolation(history) : undefined;
    if (violation) return violation;
    const calls = [...world.pending].filter(([, process]) => process.frozenUntilMs < Infinity);
    const jobs = await finish(world, list(context));
    const open = jobs.filter(({ state }) => UNSETTLED.includes(state));
    stuck = [
      ...calls.map(([{ label }]) => label),
      ...open.map(({ id, state }) => `${id} is ${state}`),
    ];
    if (stuck.length === 0) return await checkAtEnd(context, jobs);
    roundsMax = ROUNDS_MAX + ROUNDS_PER_MISSING_HANDLER * countMissingHandlers(world, jobs);
    await help(context, open);
  }
  const promise = 'once the faults stop, every job settles and every call returns';
  return findViolation(history) ?? { promise, detail: stuck.join(', ') };
}

/** Counts the jobs that may have failed without `onFailure` because no worker had it. */
function countMissingHandlers({ history }: World, jobs: readonly Listed[]): number {
  if (history.deployments.every(({ hasOnFailure }) => hasOnFailure)) return 0;
  return jobs.filter(({ failureHandler }) => failureHandler === 'failed').length;
}

async function stopFaults(world: World): Promise<void> {
  const processes = world.everStarted.map(({ process }) => process);
  await world.simulation.run(250);
  for (const listeners of Object.values(world.listeners)) listeners.length = 0;
  for (const process of processes) process.traps = [];
  await restartCrashed(world);
  // During a long freeze, the other replicas should get to prune what the frozen one is waiting
  // for.
  if (
    processes.some(({ frozenUntilMs: ms }) => ms < Infinity && ms > world.simulation.nowMs + 60_000)
  ) {
    await letTimePass(world, 4_000);
    await skipAhead(world, 2 * inputs.MINUTE_MS);
    await letTimePass(world, 2_000);
  }
  const calmFrom = world.history.note('the faults stop') + UNDERWAY_MS_MAX;
  // The faults end now, so shorten their recorded periods. Otherwise, a long freeze would keep
  // excusing broken promises.
  for (const trouble of world.history.troubles) trouble.until = Math.min(trouble.until, calmFrom);
  for (const process of processes) {
    if (process.frozenUntilMs < Infinity) process.frozenUntilMs = 0;
    process.offlineUntilMs = 0;
    process.slowUntilMs = 0;
  }
}

/**
 * Unblocks the unfinished jobs by resuming their schedule, resolving their effects, calling
 * `runDueJobs`, and letting time pass.
 */
async function help(context: Context, open: readonly Listed[]): Promise<void> {
  const { world } = context;
  // A slow `pause` call can arrive after the faults have stopped, so resuming once isn't enough.
  if (open.some(({ name }) => name === SCHEDULE)) resume(context);
  for (const effect of world.history.effects)
    if (open.some((job) => job.effect === effect.id))
      void resolveEffect(context, effect, (actions) => actions.find((one) => one === 'response'));
  if (open.length > 0) standInForWorkers(context);
  const dueMs = Math.max(
    ...open.map(({ dueAtMs = 0 }) => dueAtMs - START_MS - world.simulation.nowMs),
  );
  if (dueMs > 30_000 && open.every(({ state }) => state === 'delayed'))
    await skipAhead(world, dueMs);
  else await letTimePass(world, 2_000);
}

/** Without a background worker, jobs only run if something keeps calling `runDueJobs`. */
function standInForWorkers(context: Context): void {
  const { history, replicas } = context.world;
  const workers = [...replicas.values()].filter(({ name }) => name !== 'api');
  if (workers.some(({ isWorker }) => isWorker)) return;
  for (const replica of workers) {
    const isBusy = history.dueRuns.some(
      ({ call }) => call.process === replica.process && !call.returned,
    );
    if (!isBusy) runDueJobs({ ...context, replica }, inputs.MINUTE_MS);
  }
}

async function checkAtEnd(
  context: Context,
  listed: readonly Listed[],
): Promise<Violation | undefined> {
  const { world } = context;
  const { history } = world;
  history.failedAtEnd = listed.filter(({ state }) => state === 'failed').map(({ id }) => id);
  const unusual = listed.filter(({ state }) => state !== 'completed').map(({ id }) => id);
  const jobs = history.jobs.filter(({ id }) => unusual.includes(id!));
  await finish(world, Promise.all(jobs.map((job) => get(context, job))));
  await world.readRows({ isForced: true });
  return findViolation(history);
}

/** Runs the simulation until the promise has settled. */
async function finish<T>({ simulation }: World, promise: Promise<T>, stepMs = 10): Promise<T> {
  let isSettled = false;
  const settled = promise.finally(() => (isSettled = true));
  settled.catch(() => {});
  for (let steps = 0; !isSettled; steps++) {
    if (steps === 10_000) throw new Error("A call didn't settle, although the faults had stopped.");
    await simulation.run(stepMs);
  }
  return await settled;
}

/**
 * Closes every replica. They're taken offline first, because we only need to free their memory and
 * connections.
 */
async function shutDown(world: World): Promise<void> {
  await world.simulation.skip(0);
  for (const { process } of world.everStarted)
    Object.assign(process, { frozenUntilMs: 0, offlineUntilMs: Infinity });
  await finish(world, Promise.all(world.everStarted.map(({ holdfast }) => holdfast.close())), 100);
}
