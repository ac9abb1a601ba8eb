/**
 * Two processes read, modify, and write the same string through `withLock`. The old holder is
 * paused at each of its steps, loses the lock, and resumes at each of its successor's steps. It
 * never notices the loss, so the resource has to reject it.
 *
 * Acknowledged updates must survive, and rejected updates must not be applied. The control reads
 * before it fences.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { STORE_PACKAGES } from '#support/stores/index.ts';
import { connect, type LockClient } from '../../../packages/holdfast/src/index.ts';
import type { Context, Experiment } from '../../../scripts/experiment.ts';
import { type RunningBackend, withBackend } from '../support/backends.ts';
import { FORMS, LOCK } from './interleavings/forms.ts';
import { type Details, openSharedBackend, type TaskRun, Worker } from './interleavings/worker.ts';

/** If a holder makes no progress for this long, we assume that the paused one is blocking it. */
const BLOCKED_MS = 250;

/** The locks are in a directory. These forms run again with their locks in the same kind of database as their data. */
const DATABASE_BACKENDS = { mariadb: 'mysql', mysql: 'mysql', mongodb: 'mongodb' };

interface Stage {
  readonly locks: LockClient;
  readonly old: Worker;
  readonly successor: Worker;
  readonly canBlock: boolean;
}

interface Interleaving {
  readonly stopAt: number;
  /**
   * When to resume the old holder: at one of the successor's steps, or while the successor is
   * blocked.
   */
  readonly resumeAt: number | 'waiting';
  readonly readsFirst: boolean;
}

interface Result {
  readonly old: Details;
  readonly successor: Details;
  readonly lost: number;
  readonly appliedRejections: number;
  /** True if the successor timed out before it reached the `resumeAt` step. */
  readonly hasTimedOut: boolean;
}

export const experiment: Experiment = {
  about: "withLock doesn't lose updates, wherever the old holder pauses and resumes (--guard NAME)",
  needs: {
    ...STORE_PACKAGES,
    initdb: 'postgresql',
    mariadbd: 'mariadb-server',
    'redis-server': 'redis-server',
    weed: 'conda-forge:seaweedfs',
  },
  async run(context) {
    const { guard } = context.options;
    const names = Object.keys(FORMS).filter((name) => (guard ?? name) === name);
    if (names.length === 0) throw new Error(`--guard is one of ${Object.keys(FORMS).join(', ')}`);
    const proofs = await proveForms(context, names, { url: await openSharedBackend(context) });
    for (const [backend, form] of Object.entries(DATABASE_BACKENDS)) {
      if (!names.includes(form)) continue;
      const prove = ({ url }: RunningBackend, own: Context) =>
        proveForms(own, [form], { url, suffix: ` with locks in ${backend}` });
      proofs.push(...(await withBackend(context, backend, prove)));
    }
    return {
      ok: proofs.every(({ ok }) => ok),
      results: Object.assign({}, ...proofs.map(({ results }) => results)),
      control: Object.assign({}, ...proofs.map(({ control }) => control)),
    };
  },
};

/** `url` is the lock backend, and `suffix` follows each form's name in the report. */
async function proveForms(
  context: Context,
  names: readonly string[],
  { url, suffix = '' }: { readonly url: string; readonly suffix?: string },
) {
  await using locks = await connect(url);
  const program = new URL('./interleavings/holder.ts', import.meta.url).href;
  const workers = await Worker.startAll(context, program, url, 'old', 'successor');
  const addresses = names.map((name) => FORMS[name]!.start(context));
  const started = Promise.allSettled(addresses);
  try {
    const proofs = [];
    for (const [i, form] of names.entries()) {
      const address = await addresses[i]!;
      await Promise.all(Object.values(workers).map((one) => one.run('open', { form, address })));
      const stage = { locks, ...workers, canBlock: FORMS[form]!.canBlock };
      proofs.push(await proveForm(context, form + suffix, stage));
    }
    return proofs;
  } finally {
    // Wait for every server to finish starting, because cleanup can't stop it before then.
    await started;
  }
}

async function proveForm(context: Context, form: string, stage: Stage) {
  const steps = await findSteps(stage);
  context.log(`${form}: ${steps.join(', ')}`);
  const results = await runAll(stage, steps.length, false);
  const control = await runAll(stage, steps.length, true);
  const count = (test: (result: Result) => unknown): number => results.filter(test).length;
  const lost = count((one) => one.lost);
  const applied = count((one) => one.appliedRejections);
  const stale = count(({ old }) => old.code === 'stale-token');
  const served = count(({ successor }) => successor.outcome === 'acknowledged');
  const noticed = count(({ old }) => old.code === 'lock-lost');
  const lostInControl = control.filter((one) => one.lost).length;
  const isServed = stage.canBlock ? served > results.length / 2 : served === results.length;
  return {
    ok: lost + applied + noticed === 0 && stale > 0 && isServed && lostInControl > 0,
    results: {
      [`${form}: interleavings`]: results.length,
      [`${form}: old holder refused as stale`]: stale,
      [`${form}: old holder noticed the loss`]: noticed,
      [`${form}: successor acknowledged`]: served,
      [`${form}: successor timed out`]: count((one) => one.hasTimedOut),
      [`${form}: rejected updates applied`]: applied,
      [`${form}: updates lost`]: lost,
    },
    control: { [`${form}: updates lost`]: lostInControl },
  };
}

async function findSteps({ old, successor }: Stage): Promise<readonly string[]> {
  // Warm up first, because a process's first update has extra steps, such as pinning the backend
  // ID.
  for (const worker of [old, successor]) await worker.run('add', { word: 'first' });
  const { steps, message } = await old.run('add', { word: 'alone' });
  if (!steps) throw new Error(`an undisturbed update failed: ${message}`);
  return String(steps).split(', ');
}

/** Tries every pair of steps to pause and resume at. The control stops at its first lost update. */
async function runAll(stage: Stage, steps: number, readsFirst: boolean): Promise<Result[]> {
  const results: Result[] = [];
  for (let stopAt = 0; stopAt < steps; stopAt++) {
    for (let resumeAt = 0; resumeAt < steps; resumeAt++) {
      const result = await interleave(stage, { stopAt, resumeAt, readsFirst });
      results.push(result);
      if (readsFirst && result.lost > 0) return results;
      // If the successor was blocked before this step, it can't reach the later steps either.
      if (result.hasTimedOut) break;
    }
    if (stage.canBlock)
      results.push(await interleave(stage, { stopAt, resumeAt: 'waiting', readsFirst }));
  }
  return results;
}

async function interleave(
  { locks, old, successor, canBlock }: Stage,
  { stopAt, resumeAt, readsFirst }: Interleaving,
): Promise<Result> {
  const words = ['old', 'new'].map((name) => [name, stopAt, resumeAt, readsFirst].join('-'));
  const first = old.start('add', { word: words[0]!, stopAt, readsFirst });
  if (!(await reachesStop(first)))
    throw new Error(`the old holder ended before step ${stopAt}: ${(await first.done).message}`);
  old.suspend();
  await locks.forceRelease(LOCK, { reason: 'its holder is stopped' });
  const second = successor.start('add', { word: words[1]!, stopAt: resumeAt, readsFirst });
  const hasTimedOut = resumeAt !== 'waiting' && !(await reachesStop(second));
  if (resumeAt === 'waiting') await Promise.race([second.done, pause(BLOCKED_MS)]);
  old.resume();
  await (canBlock ? Promise.race([first.done, pause(BLOCKED_MS)]) : first.done);
  successor.resume();
  const ends = await Promise.all([first.done, second.done]);
  const stored = String((await successor.run('peek', {})).text).split(' ');
  // The callback only writes once, so `stale-token` must mean that its write wasn't applied.
  const outcomes = ends.map(({ code, outcome }) => (code === 'stale-token' ? 'rejected' : outcome));
  const count = (outcome: string, isStored: boolean): number =>
    outcomes.filter((one, i) => one === outcome && stored.includes(words[i]!) === isStored).length;
  return {
    old: ends[0],
    successor: ends[1],
    lost: count('acknowledged', false),
    appliedRejections: count('rejected', true),
    hasTimedOut,
  };
}

function reachesStop({ paused, done }: TaskRun): Promise<boolean> {
  return Promise.race([paused.then(() => true), done.then(() => false)]);
}
