/** Starts a job and awaits its result, whichever process runs it. */
import { abortable } from '../../base/abort.ts';
import { abortAfter } from '../../base/clock.ts';
import { abortError, HoldfastError, withOutcome } from '../../model/errors.ts';
import { refuseDeadlock } from '../../model/nesting.ts';
import type { JobId } from '../../model/work.ts';
import type { Limits } from '../host.ts';
import { waitError } from '../limits.ts';
import { type NewJob, storeJobs } from '../start.ts';
import { handOverCallers } from './attempt.ts';
import { jobKey } from './queue.ts';
import { type JobOutcome, readResult } from './results.ts';
import type { Worker } from './worker.ts';

type AwaitedJob = JobId & { readonly key: string; readonly isNew: boolean };

const TIMEOUT = Symbol('timeout');

export function runJob<T>(worker: Worker, job: NewJob, limits: Limits): Promise<T> {
  return startAndAwait(worker, limits, async () => {
    const here = (await worker.find(job.name)?.startHere(job, limits)) ?? 'not stored';
    if (here !== 'not stored') return { ...job, isNew: here === 'new' };
    const count = await storeJobs(worker.services.tables, [job], limits);
    return { ...job, isNew: count === 1 };
  });
}

/** Calls `start` again if the database has lost the job. */
export async function startAndAwait<T>(
  worker: Worker,
  limits: Limits,
  start: () => Promise<AwaitedJob>,
): Promise<T> {
  const { tables, shutdown } = worker.services;
  const { host } = tables;
  host.refuseImplicitTransaction();
  // `isInTransaction` reads the async stack, which has the callers only after an `await`.
  await undefined;
  if (host.isInTransaction()) {
    const text =
      '`run` within a transaction could wait for that transaction: call start(id, input, { tx }), and `run` after the commit';
    throw new HoldfastError('deadlock', text);
  }
  shutdown.closing.throwIfAborted();
  if (limits.signal?.aborted) throw abortError(limits.signal, 'rejected');
  const { signal, unlink } = abortAfter(
    host.clock,
    limits.waitMs ?? Infinity,
    TIMEOUT,
    limits.signal,
  );
  let job: AwaitedJob | undefined;
  try {
    for (;;) {
      job = await abortable(start(), signal);
      const outcome = await awaitOutcome(worker, job, signal);
      if (outcome) return readResult(job, outcome);
    }
  } catch (error) {
    if (error === TIMEOUT) throw withOutcome(waitError(job?.id ?? 'run'), 'unknown');
    if (signal.aborted && error === signal.reason) throw abortError(signal, 'unknown');
    throw job ? withOutcome(error, 'unknown') : error;
  } finally {
    unlink();
    if (host.isServerless) await worker.prepareForFreeze(job);
  }
}

/** Returns `undefined` if the database has lost the job. Errors: `deadlock`, `closed`. */
async function awaitOutcome(
  worker: Worker,
  job: AwaitedJob,
  signal: AbortSignal,
): Promise<JobOutcome | undefined> {
  const { tables, results, shutdown, lease } = worker.services;
  const { clock } = tables.host;
  const queue = worker.find(job.name);
  const runsHere = () => [...lease.attempts].some(({ row }) => row.key === job.key);
  const { outcome, end } = results.watch(job);
  try {
    worker.keepPolling();
    const wait = abortable(abortable(outcome, shutdown.draining), signal);
    if (!queue || (job.isNew && runsHere())) return await wait;
    queue.wake();
    const name = `${job.name}" "${job.id}`;
    // The caller may be the job's own attempt, or all slots may belong to attempts that wait like this one.
    const needsSlot = () => !runsHere() && results.isWaiting(job.key);
    const slots = {
      name,
      keys: () => (needsSlot() ? [queue.slotKey] : []),
      permits: queue.definition.concurrency,
    };
    await refuseDeadlock(clock, wait, runsHere() ? { name, keys: () => [jobKey(job.key)] } : slots);
    return await wait;
  } catch (error) {
    if (error !== shutdown.draining.reason) throw error;
    const isInJob = handOverCallers();
    if (isInJob) throw error;
    // An uncaught error would end the process before its attempts have handed over, and its calls have saved their answers.
    const handOver = shutdown.attempts.ended().then(() => shutdown.effects.ended());
    await abortable(handOver, signal);
    // If the job has ended during the hand-over, its outcome wins this race.
    return await Promise.race([outcome, Promise.reject(error)]);
  } finally {
    end();
  }
}
