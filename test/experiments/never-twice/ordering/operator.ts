/**
 * An operator who cancels running and waiting jobs, retries failed and cancelled ones, and resolves
 * an effect that's in doubt.
 */
import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import { HoldfastError } from '../../../../packages/holdfast/src/model/errors.ts';
import type { JobReport } from '../../../../packages/holdfast/src/model/jobs.ts';
import { TTL_MS } from '../jobs/messages.ts';
import type { Replica } from '../jobs/replica.ts';
import { type NewJob, toResource } from './application.ts';
import { type Key, timeCall, type Workload } from './history.ts';
import { enqueue, newJob } from './producers.ts';

type Target = Pick<JobReport, 'name' | 'id' | 'orderingKey'>;

const CANCEL_EVERY_MS = 3_000;

export function isRunningOn(job: JobReport, worker: Replica): boolean {
  return job.state === 'running' && new RegExp(`\\b${worker.pid}\\b`).test(job.holder ?? '');
}

/**
 * Lists the unfinished jobs, plus some finished ones. Finished jobs sort last, so one short page is
 * enough.
 */
export async function listRecentJobs({ scene, names }: Workload): Promise<JobReport[]> {
  const pages = await Promise.all(
    Object.values(names).map((name) => scene.place.holdfast.jobs.list({ name, limit: 40 })),
  );
  return pages.flatMap(({ items }) => items);
}

/**
 * Cancels and retries jobs until the workload stops. It only cancels on keys that one of the
 * healthy `workers` is running, because a cancel would free a crashed worker's key before the
 * takeover that we're testing.
 */
export async function operate(workload: Workload, workers: readonly Replica[]): Promise<void> {
  const { history, random, keys, backlogs, signal } = workload;
  for (let cancelAtMs = 0; !signal.aborted; await pause(random.integer(500, 1_100))) {
    const jobs = await listRecentJobs(workload);
    for (const job of jobs)
      if (job.state === 'delayed' && job.holdsKey) history.snoozes.set(job.id, job);
    const waiting = jobs.filter(({ state }) => state === 'waiting');
    for (const { orderingKey } of keys)
      backlogs.set(orderingKey, waiting.filter((job) => job.orderingKey === orderingKey).length);
    const running = jobs.find(
      (job) =>
        keys.some(({ orderingKey }) => orderingKey === job.orderingKey) &&
        workers.some((worker) => isRunningOn(job, worker)),
    );
    if (running && Date.now() > cancelAtMs) {
      await cancelAround(workload, running, jobs);
      cancelAtMs = Date.now() + CANCEL_EVERY_MS;
    }
    await retryFailed(workload, jobs);
  }
}

/**
 * Checks that a bulk retry skips the failed jobs, because they all have ordering keys. Then retries
 * them one at a time.
 */
export async function retryFailed(workload: Workload, jobs: readonly JobReport[]): Promise<void> {
  const { scene, history, names } = workload;
  const { holdfast } = scene.place;
  const failed = jobs.filter(({ state }) => state === 'failed');
  if (failed.length === 0 || !history.doubt) return;
  // A bulk retry would also resume the payment, which has to stay in doubt until it's resolved.
  const payment = await holdfast.jobs.get(names.plain, history.doubt.ids[0]!);
  if (payment!.state !== 'completed') return;
  for (const job of failed) {
    const { retried, skipped } = await holdfast.jobs.retryFailed({ name: job.name });
    assert.equal(retried, 0, 'a bulk retry must skip jobs with an ordering key');
    if (skipped.orderingKey > 0) history.count('bulk retries that skipped jobs');
    await retry(workload, job, { hadFailed: true });
  }
}

/** Cancels one job. Returns false if the job had already finished. */
async function cancelById({ scene, history }: Workload, job: Target): Promise<boolean> {
  try {
    const call = await timeCall(() => scene.place.holdfast.jobs.cancel(job.name, job.id));
    history.cancels.push({ ...call, id: job.id, resource: toResource(job.name, job.orderingKey!) });
    return true;
  } catch (error) {
    if (HoldfastError.is(error, 'conflict')) return false;
    throw error;
  }
}

async function cancelByKey(
  { scene, history }: Workload,
  { name, orderingKey }: Key,
): Promise<number> {
  let count = 0;
  const call = await timeCall(async () => {
    count = await scene.place.holdfast.defineJob(name).cancel({ orderingKey });
  });
  history.cancels.push({ ...call, id: undefined, resource: toResource(name, orderingKey) });
  return count;
}

/**
 * Leaves a payment in doubt and lines up a retried job, a delayed job, and a plain job behind it.
 * Once the payment is resolved, they have to run in the order they were enqueued.
 */
export async function resolveDoubt(workload: Workload, producer: Replica): Promise<void> {
  const { scene, history, names } = workload;
  const { holdfast, provider } = scene.place;
  const key = { name: names.plain, orderingKey: 'payments' };
  const [payment, retried] = [newJob(key, { plan: 'pay' }), newJob(key)];
  const [delayed, plain] = [newJob(key, {}, { delay: 1_000 }), newJob(key)];
  provider.account(payment.id).losses = ['response'];
  await enqueue(workload, producer, [payment, retried]);
  await scene.waitForJob(payment.id, 'in-doubt');
  assert.equal(await cancelByKey(workload, key), 1, 'a cancel by key must skip a job in doubt');
  for (const job of [delayed, plain]) await enqueue(workload, producer, [job]);
  await retry(workload, retried, { hadFailed: false });
  await runOnOtherType(workload, producer, newJob({ ...key, name: names.coalescing }));
  await pause(1.5 * TTL_MS);
  const { version } = (await holdfast.effects.get(payment.id))!;
  const ids = [payment, retried, delayed, plain].map(({ id }) => id);
  history.doubt = { ids, resolvedAtMs: Date.now() };
  await holdfast.effects.resolve(payment.id, { response: 'paid' }, { version });
}

/**
 * Checks that the in-doubt payment doesn't block a job of another type that has the same ordering
 * key.
 */
async function runOnOtherType(workload: Workload, producer: Replica, job: NewJob): Promise<void> {
  await enqueue(workload, producer, [job]);
  await workload.scene.place.holdfast
    .defineJob<unknown>(job.name)
    .enqueueAndWait(job.payload, { id: job.id, waitTimeout: '2m' });
}

/**
 * Cancels the running job, a job that's waiting behind it, or every job with its key. Sometimes it
 * retries the cancelled job right away.
 */
async function cancelAround(
  workload: Workload,
  running: JobReport,
  jobs: readonly JobReport[],
): Promise<void> {
  const { scene, history, random, keys } = workload;
  const key = { name: running.name, orderingKey: running.orderingKey! };
  // Never cancel the whole first key, because its long-delayed job has to survive until the end.
  const isByKey = random.chance(0.5) && key.orderingKey !== keys[0]!.orderingKey;
  const waiting = jobs.find(
    (job) => job.state === 'waiting' && job.orderingKey === key.orderingKey,
  );
  const target = (!isByKey && random.chance(0.3) && waiting) || running;
  await (isByKey ? cancelByKey(workload, key) : cancelById(workload, target));
  const after = await scene.place.holdfast.jobs.get(target.name, target.id);
  if (after?.state !== 'cancelled') return;
  // Don't count jobs that were set up to throw or snooze, because they may have stopped running
  // just before the cancel.
  if (target === running && !Object(after.payload).plan)
    history.count(`running jobs cancelled by ${isByKey ? 'key' : 'ID'}`);
  if (random.chance(0.5)) await retry(workload, target, { hadFailed: false });
}

async function retry(
  { scene, history }: Workload,
  { name, id }: Pick<JobReport, 'name' | 'id'>,
  { hadFailed }: { hadFailed: boolean },
): Promise<void> {
  const call = await timeCall(() => scene.place.holdfast.jobs.retry(name, id));
  history.retries.push({ ...call, id, hadFailed });
  history.count(`${hadFailed ? 'failed' : 'cancelled'} jobs retried`);
}
