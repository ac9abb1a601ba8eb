/** What `db.job` returns for the jobs of one name. */
import { invalidArgument } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';
import type { DatabaseWaitOptions } from '../model/work.ts';
import type { EnqueueOptions, JobHandle } from './calls.ts';
import { parseLimits } from './limits.ts';
import { cancelByKey } from './ordering/cancel.ts';
import { ENQUEUE_OPTIONS, hashOrderingKey } from './ordering/options.ts';
import { type JobList, prepareJobs, storeJobs, storeJobsWithin } from './start.ts';
import type { Queue } from './worker/queue.ts';
import { runJob } from './worker/run.ts';
import type { Worker } from './worker/worker.ts';

type StartOptions = DatabaseWaitOptions & { readonly tx?: unknown };

/** `queue` is absent if this handle only starts and reads jobs. */
export function createHandle(
  worker: Worker,
  name: string,
  queue: Queue | undefined,
): JobHandle<unknown, unknown> {
  const { tables } = worker.services;
  const { host } = tables;
  const { isSynchronous } = host.requireStore();

  function startWithin(
    jobs: JobList,
    options: { readonly tx?: unknown },
  ): number | Promise<number> {
    checkOptions(options, { tx: true });
    if (!options.tx) throw invalidArgument('tx: expected an open transaction');
    const transaction = host.findTransaction(options.tx);
    const rows = prepareJobs(tables, { name, parent: transaction?.job }, jobs);
    transaction?.onEnd(() => worker.offerNew(name, rows));
    return storeJobsWithin(tables, rows, options.tx);
  }

  async function startAlone(jobs: JobList, options: StartOptions): Promise<number> {
    const limits = parseLimits(options, { tx: true });
    host.refuseImplicitTransaction();
    host.refuseOwnImplicitTransaction();
    const rows = prepareJobs(tables, { name }, jobs);
    const endWork = host.beginWork();
    try {
      return await storeJobs(tables, rows, limits);
    } finally {
      worker.offerNew(name, rows);
      endWork();
    }
  }

  /** `toArguments` may throw, which has to reject the promise if there is one. */
  function start<T>(
    options: StartOptions,
    toArguments: () => [JobList, StartOptions],
    toResult: (count: number) => T,
  ): Promise<T> {
    const isAlone = options?.tx === undefined;
    // Within a transaction of SQLite, the result is no promise. The type `InTransaction` tells that to the user.
    if (!isAlone && isSynchronous)
      return toResult(startWithin(...toArguments()) as number) as never;
    const store = async () =>
      toResult(await (isAlone ? startAlone : startWithin)(...toArguments()));
    return store();
  }

  return {
    name,
    start: (id, input, options: EnqueueOptions & StartOptions = {}) =>
      start(options, () => toList(id, input, options), Boolean),
    startMany: (jobs, options: StartOptions = {}) => start(options, () => [jobs, options], Number),
    async run(id, input, options = {}) {
      const [jobs, others] = toList(id, input, options);
      const [job] = prepareJobs(tables, { name }, jobs);
      return await runJob(worker, { is_awaited: true, ...job! }, parseLimits(others));
    },
    async cancel(options) {
      const limits = parseLimits(options, { orderingKey: true });
      const hash = hashOrderingKey(tables, name, options.orderingKey);
      const count = await cancelByKey(tables, hash, limits);
      if (count > 0) worker.offer(name, 'flagged');
      return count;
    },
    async get(id, options = {}) {
      const { getJob } = await import('./operator/jobs.ts');
      return await getJob(tables, { name, id }, options);
    },
    async stop() {
      if (!queue) return;
      queue.handOver();
      await worker.remove(queue);
    },
  };
}

/** Turns the arguments of `start` into those of `startMany`. Errors: `invalid-argument`. */
function toList(
  id: string,
  input: unknown,
  options: EnqueueOptions & StartOptions,
): [JobList, StartOptions] {
  checkOptions(options, { ...ENQUEUE_OPTIONS, tx: true, wait: true, signal: true });
  const { delay, runAt, orderingKey, ...others } = options;
  return [[[id, input, { delay, runAt, orderingKey }]], others];
}
