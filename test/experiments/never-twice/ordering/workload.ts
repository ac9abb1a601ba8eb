/**
 * Runs the producers, the workers, and the operator while one fault after another hits a running
 * job, and collects the evidence.
 */
import { setTimeout as pause } from 'node:timers/promises';
import type { Random } from '../../../../packages/holdfast/src/base/random.ts';
import type { JobReport } from '../../../../packages/holdfast/src/model/jobs.ts';
import { type Fault, startVictim, strike } from '../jobs/faults.ts';
import { TTL_MS } from '../jobs/messages.ts';
import type { Replica } from '../jobs/replica.ts';
import type { Scene } from '../jobs/scene.ts';
import { until } from '../jobs/waiting.ts';
import { type Entry, toResource } from './application.ts';
import {
  countLostUpdates,
  type Evidence,
  findActiveResources,
  History,
  type Workload,
} from './history.ts';
import { isRunningOn, listRecentJobs, operate, resolveDoubt, retryFailed } from './operator.ts';
import { enqueue, newJob, produce, produceSlowly } from './producers.ts';

type Define = (worker: Replica) => Promise<Replica>;

export const LONG_DELAY_MS = 3_600_000;
const LONG_FORM_ROUNDS = 5;

export async function runWorkload(
  scene: Scene,
  { random, isFenced }: { random: Random; isFenced: boolean },
): Promise<Evidence> {
  const names = { plain: scene.name, coalescing: `${scene.name}-coalescing` };
  const keys = [
    ...['a', 'b', 'c'].map((orderingKey) => ({ name: names.plain, orderingKey })),
    { name: names.coalescing, orderingKey: 'd' },
  ];
  const stop = new AbortController();
  const workload = {
    scene,
    history: new History(),
    random,
    names,
    keys,
    backlogs: new Map<string, number>(),
    signal: stop.signal,
  };
  // Give each part its own random generator, so that a seed reproduces its choices no matter how
  // the parts interleave.
  const fork = (): Workload => ({ ...workload, random: random.fork() });
  const define: Define = async (worker) => {
    await worker.call('defineCounter', names.plain, { isFenced });
    await worker.call('defineCounter', names.coalescing, { isFenced, coalesce: true });
    return worker;
  };
  const workers = [await define(await scene.start()), await define(await scene.start())];
  const first = await scene.start({ hasProxy: scene.hasServer });
  const [second, slow] = [await scene.start(), await scene.start()];
  await enqueue(workload, second, [newJob(keys[0]!, {}, { delay: LONG_DELAY_MS })]);
  await Promise.all([
    produce(fork(), first, 'first'),
    produce(fork(), second, 'second'),
    produceSlowly(fork(), slow),
    operate(fork(), workers),
    resolveDoubt(workload, second),
    injectFaults(workload, define).then(() => stop.abort()),
  ]).finally(() => stop.abort());
  await drain(workload);
  return await collectEvidence(workload);
}

/**
 * Lists the faults. Each kind of crash hits once between the handler's two transactions, and once
 * right before the second one commits.
 */
function listFaults({ place, hasServer }: Scene): Fault[] {
  const commit = place.store === 'mongodb' ? 'add: commitTransaction' : 'add: commit';
  const faults = (['SIGSTOP', 'SIGKILL', 'unnoticed SIGSTOP'] as const).flatMap((kind) =>
    ['add: start', commit].map((step): Fault => ({ kind, step })),
  );
  if (hasServer) faults.push({ kind: 'lost response', step: commit });
  return Array.from({ length: place.context.long ? LONG_FORM_ROUNDS : 1 }, () => faults).flat();
}

async function injectFaults(workload: Workload, define: Define): Promise<void> {
  for (const fault of listFaults(workload.scene)) {
    const { crashes } = workload.history;
    const before = crashes.length;
    const isMissing = () => fault.kind !== 'lost response' && crashes.length === before;
    do await injectFault(workload, define, fault);
    while (isMissing() || discardIfRescued(workload.history));
    if (countLostUpdates(await collectEvidence(workload)).lost > 0) return;
  }
}

/**
 * Injects one fault. If the victim survives, it keeps working for a while, so that its stale state
 * gets a chance to do damage.
 */
async function injectFault(workload: Workload, define: Define, fault: Fault): Promise<void> {
  const { scene, history } = workload;
  await until(() => !history.isCatchingUp, 'the long transaction to end');
  const victim = await define(await startVictim(scene, fault));
  await strike(scene, { ...fault, victim }, async (stop) => {
    if (fault.kind === 'lost response') history.count('commits that lost a response');
    else await waitForTakeover(workload, { fault, victim, ...stop });
  });
  if (!victim.isAlive) return;
  await pause(2_000);
  await victim.terminate();
}

/**
 * Discards the latest crash if a concurrent cancel freed the victim's key before any takeover.
 * Returns true if the fault has to be repeated.
 */
function discardIfRescued({ crashes, cancels }: History): boolean {
  const { atMs, jobs } = crashes.at(-1)!;
  const resources = jobs.map(({ name, orderingKey }) => toResource(name, orderingKey!));
  const isRescued = cancels.some(
    ({ resource, calledAtMs, returnedAtMs }) =>
      resources.includes(resource) && returnedAtMs > atMs && calledAtMs < atMs + TTL_MS / 2,
  );
  if (isRescued) crashes.pop();
  return isRescued;
}

/**
 * Records the crash, and waits until other workers have finished a job on each of the victim's
 * keys. A frozen victim stays frozen for more than a TTL.
 */
async function waitForTakeover(
  workload: Workload,
  stop: { fault: Fault; victim: Replica; atMs: number; isInTransaction: boolean },
): Promise<void> {
  const { scene, history } = workload;
  const { fault, victim, atMs, isInTransaction } = stop;
  const running = (await listRecentJobs(workload)).filter((job) => isRunningOn(job, victim));
  // The in-doubt payment is allowed to block its key, so a fault that only hit the payment proves
  // nothing. We don't record that fault, which makes the caller repeat it.
  const jobs = running.filter((job) => job.orderingKey !== 'payments');
  if (running.length > 0 && jobs.length === 0) {
    history.count('faults repeated because they only hit a payment');
    return;
  }
  const blocksDatabase = !scene.hasServer && isInTransaction && fault.kind !== 'SIGKILL';
  history.crashes.push({
    fault,
    jobs,
    blocksDatabase,
    atMs: Date.now() - (performance.now() - atMs),
  });
  const hasProgress = () => {
    const active = findActiveResources(workload, (_, finishedAtMs) => finishedAtMs > atMs + 1_000);
    return jobs.every(({ name, orderingKey }) => active.has(toResource(name, orderingKey!)));
  };
  if (victim.isAlive) await pause(1.1 * TTL_MS);
  while (!hasProgress() && performance.now() < atMs + 2.1 * TTL_MS) await pause(200);
}

/**
 * Waits until every job has finished, except the one with the long delay. Throws if a job is stuck.
 */
async function drain(workload: Workload): Promise<void> {
  const isSettled = ({ id, state }: JobReport) =>
    ['completed', 'cancelled', 'skipped'].includes(state) ||
    workload.history.jobs.get(id)?.options.delay === LONG_DELAY_MS;
  await until(async () => {
    const jobs = await listRecentJobs(workload);
    await retryFailed(workload, jobs);
    return jobs.every(isSettled);
  }, 'every key to drain');
}

async function collectEvidence({ scene, history, names }: Workload): Promise<Evidence> {
  const reports = new Map<string, JobReport>();
  for (const name of Object.values(names)) {
    let after: string | undefined;
    do {
      const page = await scene.place.holdfast.jobs.list({ name, after, limit: 1_000 });
      for (const job of page.items) reports.set(job.id, job);
      after = page.next;
    } while (after);
  }
  const rows = await scene.readRows();
  const resources = new Map(
    [...new Set([...history.jobs.values()].map((job) => job.resource))].map((resource) => {
      const entries = rows(resource).map((row): Entry => JSON.parse(row));
      entries.sort((a, b) => a.sequence - b.sequence);
      return [resource, { counter: Number(rows(`${resource}/counter`)[0] ?? 0), entries }];
    }),
  );
  return { history, hasServer: scene.hasServer, reports, resources };
}
