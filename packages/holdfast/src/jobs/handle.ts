/** What `holdfast.defineJob` returns for a job type. */
import { invalidArgument } from '../model/errors.ts';
import type { DatabaseWaitOptions } from '../model/jobs.ts';
import { checkOptions } from '../model/options.ts';
import type { EnqueueManyResult, EnqueueOptions, JobHandle } from './calls.ts';
import {
  type JobList,
  type JobType,
  type NewJob,
  prepareJobs,
  storeJobs,
  storeJobsWithin,
} from './enqueue.ts';
import { parseDrain, parseLimits } from './limits.ts';
import { cancelByKey } from './ordering/cancel.ts';
import { ENQUEUE_OPTIONS, hashOrderingKey } from './ordering/options.ts';
import type { Duplicates } from './unique-keys.ts';
import { enqueueAndWait } from './worker/enqueue-and-wait.ts';
import type { Queue } from './worker/queue.ts';
import type { Worker } from './worker/worker.ts';

type CallOptions = DatabaseWaitOptions & { readonly tx?: unknown };

/** `queue` is absent if this handle only enqueues and reads jobs. */
export function createHandle(
  worker: Worker,
  type: JobType,
  queue: Queue | undefined,
): JobHandle<unknown, unknown, unknown, unknown> {
  const { tables } = worker.services;
  const { host } = tables;
  const { name } = type;
  const { isSynchronous } = host.requireStore();

  function enqueueWithin(
    jobs: JobList,
    options: { readonly tx?: unknown },
  ): EnqueueManyResult | Promise<EnqueueManyResult> {
    checkOptions(options, { tx: true });
    if (!options.tx) throw invalidArgument('tx: expected an open transaction.');
    const transaction = host.findTransaction(options.tx);
    const { ids, rows } = prepareJobs(tables, { ...type, parent: transaction?.job }, jobs);
    transaction?.onEnd(() => worker.offerNew(name, rows));
    const finish = (duplicates: Duplicates) => {
      if (!transaction)
        worker.offerAfterCommit(
          name,
          rows.filter(({ key }) => !duplicates.has(key)),
        );
      return summarize({ ids, rows }, duplicates);
    };
    const stored = storeJobsWithin(tables, rows, options.tx);
    return stored instanceof Map ? finish(stored) : stored.then(finish);
  }

  async function enqueueWithoutTx(jobs: JobList, options: CallOptions): Promise<EnqueueManyResult> {
    const limits = parseLimits(options, { tx: true });
    host.ensureNoImplicitTransaction();
    host.ensureNoOwnImplicitTransaction();
    const { ids, rows } = prepareJobs(tables, type, jobs);
    const endTask = host.beginTask();
    try {
      return summarize({ ids, rows }, await storeJobs(tables, rows, limits));
    } finally {
      worker.offerNew(name, rows);
      endTask();
    }
  }

  /**
   * Takes its arguments from a function because validating them may throw. When the call returns a
   * promise, that error has to reject the promise.
   */
  function enqueue<T>(
    options: CallOptions,
    toArguments: () => [JobList, CallOptions],
    toResult: (stored: EnqueueManyResult) => T,
  ): Promise<T> {
    const isAlone = options?.tx === undefined;
    // Inside a SQLite transaction, the result isn't a promise. The type `InTransaction` tells the user so.
    if (!isAlone && isSynchronous)
      return toResult(enqueueWithin(...toArguments()) as EnqueueManyResult) as never;
    const store = async () =>
      toResult(await (isAlone ? enqueueWithoutTx : enqueueWithin)(...toArguments()));
    return store();
  }

  return {
    name,
    enqueue: (payload, options: EnqueueOptions & CallOptions = {}) =>
      enqueue(
        options,
        () => toList(payload, options),
        ({ ids, created }) => ({ id: ids[0]!, created: created === 1 }),
      ),
    enqueueMany: (jobs, options: CallOptions = {}) =>
      enqueue(
        options,
        () => [jobs, options],
        (stored) => stored,
      ),
    async enqueueAndWait(payload, options = {}) {
      const [jobs, others] = toList(payload, options);
      return await enqueueAndWait(worker, { type, jobs }, parseLimits(others));
    },
    async cancel(options) {
      const limits = parseLimits(options, { orderingKey: true });
      const hash = hashOrderingKey(tables, name, options.orderingKey);
      const { count, holder } = await cancelByKey(tables, hash, limits);
      if (holder?.state === 'running') worker.abortAttempt(holder, 'cancelled');
      if (count > 0) worker.offer(name, 'flagged');
      return count;
    },
    async get(id, options = {}) {
      const { getJob } = await import('./operator/jobs.ts');
      return await getJob(tables, { name, id }, options);
    },
    async stop(options = {}) {
      const drainMs = parseDrain(options) ?? 0;
      if (!queue) return;
      queue.handOver();
      await worker.remove(queue, drainMs);
    },
  };
}

/** An entry whose unique key was taken gets the ID of the job that has the key. */
function summarize(
  { ids, rows }: { readonly ids: string[]; readonly rows: readonly NewJob[] },
  duplicates: Duplicates,
): EnqueueManyResult {
  const created = rows.length - duplicates.size;
  if (duplicates.size === 0) return { ids, created };
  const existingIds = new Map(rows.map(({ id, key }) => [id, duplicates.get(key)?.id]));
  return { ids: ids.map((id) => existingIds.get(id) ?? id), created };
}

/**
 * Converts `enqueue` arguments to `enqueueMany` arguments. Throws `invalid-argument` if an option
 * is invalid.
 */
function toList(payload: unknown, options: EnqueueOptions & CallOptions): [JobList, CallOptions] {
  checkOptions(options, { ...ENQUEUE_OPTIONS, tx: true, waitTimeout: true, signal: true });
  const { id, delay, runAt, orderingKey, uniqueKey, ...others } = options;
  return [[{ payload, id, delay, runAt, orderingKey, uniqueKey }], others];
}
