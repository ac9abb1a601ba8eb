/** Enqueues a job and awaits its result, whichever process runs it. */
import { abortable, endOf } from '../../base/abort.ts';
import { abortAfter } from '../../base/clock.ts';
import { watchForDeadlock } from '../../client/nesting.ts';
import { abortError, withOutcome } from '../../model/errors.ts';
import { type JobList, type JobType, prepareJobs, storeJobs } from '../enqueue.ts';
import type { Limits } from '../host.ts';
import { waitError } from '../limits.ts';
import { missingRowError } from '../retention.ts';
import { holdBackRejection } from '../shutdown.ts';
import { findEnclosingAttempt } from './attempt.ts';
import { jobKey } from './queue.ts';
import { type AwaitedJob, type JobOutcome, readResult } from './results.ts';
import type { Worker } from './worker.ts';

const TIMEOUT = Symbol('timeout');
const IN_TRANSACTION =
  'Inside a transaction, call enqueue(payload, { id, tx }), and call `enqueueAndWait` with the same ID after the commit';
const NEEDS_SLOT =
  "A job can't wait for itself, or for a job that needs its slot, so use `enqueue` or raise `concurrency`";
const NEEDS_KEY =
  "A job can't wait for another job with the same ordering key, so use `enqueue` or a different key";

export async function enqueueAndWait<T>(
  worker: Worker,
  { type, jobs }: { readonly type: JobType; readonly jobs: JobList },
  limits: Limits,
): Promise<T> {
  const { tables } = worker.services;
  const { name } = type;
  return await waitForResult(worker, { ...limits, name }, async () => {
    const job = { is_awaited: true, ...prepareJobs(tables, type, jobs).rows[0]! };
    let duplicates = await worker.find(name)?.enqueueHere(job, limits);
    if (!duplicates) {
      duplicates = await storeJobs(tables, [job], limits);
      if (duplicates.size === 0) worker.offerNew(name, [job]);
    }
    const existing = duplicates.get(job.key);
    const { key, id, enqueue_id } = existing ?? job;
    // If another job has the unique key, we don't know its ordering key until we've read its row.
    const ordering_hash = key === job.key ? (job.ordering_hash ?? null) : null;
    return { name, key, id, enqueue_id, ordering_hash, isNew: !existing };
  });
}

/** Calls `enqueue` once, and waits for the job that it returns. */
export async function waitForResult<T>(
  worker: Worker,
  { name, ...limits }: Limits & { readonly name: string },
  enqueue: () => Promise<AwaitedJob>,
): Promise<T> {
  const { tables, shutdown } = worker.services;
  const { host } = tables;
  host.ensureNoImplicitTransaction();
  if (limits.signal?.aborted) throw abortError(limits.signal, 'rejected');
  const { signal, unlink } = abortAfter(
    host.clock,
    limits.waitMs ?? Infinity,
    TIMEOUT,
    limits.signal,
  );
  // If a handler is the caller, hand its job over at shutdown, because the job that it awaits won't start then.
  const caller = findEnclosingAttempt();
  const cancelHandOver =
    caller && endOf({ signal: shutdown.draining }).onEnd(caller.yieldToShutdown);
  let job: AwaitedJob | undefined;
  try {
    await host.waitForEnclosingTransactions({ ...limits, name, advice: IN_TRANSACTION });
    shutdown.closing.throwIfAborted();
    job = await abortable(enqueue(), signal);
    return readResult(job, await awaitFinalOutcome(worker, job, { waitMs: limits.waitMs, signal }));
  } catch (thrown) {
    const error = await holdBackRejection(thrown, signal);
    if (error === TIMEOUT) throw withOutcome(waitError(job?.id ?? name), 'unknown');
    if (signal.aborted && error === signal.reason) throw abortError(signal, 'unknown');
    throw job ? withOutcome(error, 'unknown') : error;
  } finally {
    unlink();
    cancelHandOver?.();
    if (host.isServerless) await worker.prepareForFreeze(job?.name);
  }
}

/** Like `awaitOutcome`, but if the job was coalesced into another one, returns the outcome of that job. */
async function awaitFinalOutcome(
  worker: Worker,
  job: AwaitedJob,
  limits: Limits,
): Promise<JobOutcome> {
  const outcome = await awaitOutcome(worker, job, limits);
  if (!outcome) throw missingRowError(`The "${job.name}" job "${job.id}"`);
  const { coalesced_into: id, coalesced_enqueue_id: enqueue_id = null } = outcome;
  if (!id) return outcome;
  const key = worker.services.tables.keyOfJob(job.name, id);
  return await awaitFinalOutcome(worker, { ...job, id, key, enqueue_id, isNew: false }, limits);
}

/**
 * Returns `undefined` if the job is no longer in the database. Throws `deadlock` if the caller
 * appears to be blocking the job, or `closed` during a shutdown.
 */
async function awaitOutcome(
  worker: Worker,
  job: AwaitedJob,
  { waitMs, signal }: Limits,
): Promise<JobOutcome | undefined> {
  const { tables, results, shutdown, lease } = worker.services;
  const queue = worker.find(job.name);
  const runsHere = () => [...lease.attempts].some(({ row }) => row.key === job.key);
  const { outcome, end } = results.watch(job);
  try {
    worker.keepPolling();
    const wait = abortable(abortable(outcome, shutdown.rejecting), signal);
    if (!queue || (job.isNew && runsHere())) return await wait;
    queue.wake();
    // If this process isn't a worker, it also has to assign the job's ordering key itself.
    if (job.ordering_hash) queue.wake('flagged');
    const name = `${job.name}" "${job.id}`;
    const hasTimeout = waitMs !== undefined;
    // This deadlocks if the caller is the job's own attempt, or if every slot is taken by an
    // attempt that's also waiting.
    const needsSlot = () => !runsHere() && results.isWaiting(job);
    const slots = {
      name,
      keys: () => (needsSlot() ? [queue.slotKey] : []),
      permits: queue.definition.concurrency,
    };
    const forSlot = {
      ...(runsHere() ? { name, keys: () => [jobKey(job.key)] } : slots),
      hasTimeout,
      advice: NEEDS_SLOT,
    };
    const forKey = {
      name,
      keys: () => [jobKey(job.ordering_hash!)],
      hasTimeout,
      advice: NEEDS_KEY,
    };
    const waits = job.ordering_hash ? [forKey, forSlot] : [forSlot];
    await Promise.all(waits.map((one) => watchForDeadlock(tables.host, wait, one)));
    return await wait;
  } catch (error) {
    if (error !== shutdown.draining.reason) throw error;
    // Delay the error. If nothing catches it, it would crash the process before jobs are handed off
    // and effects save their responses.
    const handOver = shutdown.attempts.ended().then(() => shutdown.effects.ended());
    await abortable(handOver, signal);
    // If the job finished during the handoff, its outcome wins this race.
    return await Promise.race([outcome, Promise.reject(error)]);
  } finally {
    end();
  }
}
