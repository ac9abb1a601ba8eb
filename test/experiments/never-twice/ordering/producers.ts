/**
 * Drives the producer processes. They enqueue single jobs and lists, both inside and outside their
 * own transactions.
 */
import { randomUUID } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import { TTL_MS } from '../jobs/messages.ts';
import type { Replica } from '../jobs/replica.ts';
import { type Change, type NewJob, type Payload, toResource } from './application.ts';
import { findActiveResources, type Key, timeCall, type Workload } from './history.ts';

const PLANS = ['throw', 'fail', 'snooze'] as const;
/**
 * Producers skip keys that have more waiting jobs than this, so that a slow machine can keep up.
 */
const BACKLOG_MAX = 4;
const HOLD_MS_MIN = 1.5 * TTL_MS;
/** Stay below MongoDB's limit, which aborts a transaction after a minute. */
const HOLD_MS_MAX = 5 * TTL_MS;
/**
 * Keep transactions short on SQLite. It has a single writer, so any open transaction blocks
 * everyone.
 */
const SQLITE_HOLD_MS = 500;

export function newJob(
  { name, orderingKey }: Key,
  payload: Payload = {},
  due: Pick<NewJob['options'], 'delay' | 'runAt'> = {},
): NewJob {
  return { name, id: randomUUID().slice(0, 13), payload, options: { orderingKey, ...due } };
}

export async function enqueue(
  { history }: Workload,
  producer: Replica,
  jobs: readonly NewJob[],
): Promise<void> {
  const call = await timeCall(() => producer.call('enqueue', jobs));
  history.addJobs(jobs, { ...call, isCommitted: true, change: undefined });
}

export async function produce(
  workload: Workload,
  process: Replica,
  producer: Change['producer'],
): Promise<void> {
  const { random, keys, backlogs, signal } = workload;
  for (let version = 1; !signal.aborted; version++) {
    await pause(random.integer(700, 1_700));
    const key = random.pick(keys);
    if ((backlogs.get(key.orderingKey) ?? 0) > BACKLOG_MAX) continue;
    const jobs = Array.from({ length: random.integer(1, 4) }, () => chooseJob(workload, key));
    const ending = random.chance(0.25) ? 'rollback' : 'commit';
    const holdMs = random.integer(0, 200);
    const transaction = { jobs, change: { producer, version }, ending } as const;
    if (random.chance(0.5)) await transact(workload, process, transaction, () => pause(holdMs));
    else if (random.chance(0.2) && process.proxy) await loseResponse(workload, process, jobs);
    else await enqueue(workload, process, jobs);
  }
}

/**
 * Enqueues a job on every key, and keeps the transaction open until a later job has finished on
 * each of them.
 */
export async function produceSlowly(workload: Workload, process: Replica): Promise<void> {
  const { scene, keys, signal } = workload;
  for (let version = 1; !signal.aborted; version++) {
    const jobs = keys.map((key) => newJob(key));
    const ending = version % 2 === 0 ? 'rollback' : 'commit';
    await transact(
      workload,
      process,
      { jobs, change: { producer: 'slow', version }, ending },
      () => (scene.hasServer ? waitForLaterJobs(workload) : pause(SQLITE_HOLD_MS)),
    );
    await pause(scene.hasServer ? 1_000 : TTL_MS);
  }
}

function chooseJob({ random, names }: Workload, key: Key): NewJob {
  const plan = random.chance(0.15) ? { plan: random.pick(PLANS) } : {};
  const variant = key.name === names.coalescing && random.chance(0.1) ? { variant: 1 } : {};
  const delay = random.integer(300, 4_000);
  const due = random.chance(0.5) ? { delay } : { runAt: Date.now() + delay };
  return newJob(key, { ...plan, ...variant }, random.chance(0.2) ? due : {});
}

async function transact(
  { scene, history }: Workload,
  process: Replica,
  { jobs, change, ending }: { jobs: NewJob[]; change: Change; ending: 'commit' | 'rollback' },
  whileOpen: () => Promise<unknown>,
): Promise<void> {
  const calledAtMs = Date.now();
  const { code, error } = await process.try('enqueueInTransaction', jobs, change);
  // A frozen worker can hold SQLite's write lock for longer than the driver waits.
  if (error && (scene.hasServer || code !== 'SQLITE_BUSY')) throw new Error(error);
  if (!error) {
    await whileOpen();
    await process.call('endTransaction', ending);
    history.count(`producer ${ending}s`);
  }
  const isCommitted = !error && ending === 'commit';
  history.addJobs(jobs, { calledAtMs, returnedAtMs: Date.now(), isCommitted, change });
}

async function loseResponse(workload: Workload, process: Replica, jobs: NewJob[]): Promise<void> {
  const proxy = process.proxy!;
  const lostBefore = proxy.lostResponses;
  // MongoDB's driver retries a write once, which would hide the loss from the library.
  proxy.loseResponses(/insert/i, workload.scene.place.store === 'mongodb' ? 2 : 1);
  await enqueue(workload, process, jobs);
  proxy.loseResponses(/insert/i, 0);
  if (proxy.lostResponses > lostBefore) workload.history.count('enqueues that lost a response');
}

async function waitForLaterJobs(workload: Workload): Promise<void> {
  const { history, keys, signal } = workload;
  const calledAtMs = Date.now();
  const findBlocked = () => {
    const active = findActiveResources(workload, (job) => job.calledAtMs > calledAtMs);
    const resources = keys.map(({ name, orderingKey }) => toResource(name, orderingKey));
    return resources.filter((resource) => !active.has(resource));
  };
  await pause(HOLD_MS_MIN, undefined, { signal }).catch(() => {});
  history.isCatchingUp = true;
  while (findBlocked().length > 0 && Date.now() < calledAtMs + HOLD_MS_MAX && !signal.aborted)
    await pause(500);
  history.isCatchingUp = false;
  // Once the other producers stop, there may be no later job to wait for.
  if (!signal.aborted)
    history.holds.push({ calledAtMs, returnedAtMs: Date.now(), blocked: findBlocked() });
}
