/** What `db.job` returns for the jobs of one name. */
import { invalidArgument } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';
import type { DatabaseWaitOptions } from '../model/work.ts';
import type { JobHandle } from './calls.ts';
import { parseLimits } from './limits.ts';
import { getJob } from './operator/jobs.ts';
import { prepareJobs, storeJobs, storeJobsWithin } from './start.ts';
import type { Queue } from './worker/queue.ts';
import { runJob } from './worker/run.ts';
import type { Worker } from './worker/worker.ts';

type Jobs = Iterable<readonly [string, unknown]>;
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
  const wake = (): void => {
    const local = worker.find(name);
    if (local?.definition.isWorker) local.wake();
  };

  function startWithin(jobs: Jobs, options: { readonly tx?: unknown }): number | Promise<number> {
    checkOptions(options, { tx: true });
    if (!options.tx) throw invalidArgument('tx: expected an open transaction');
    const transaction = host.findTransaction(options.tx);
    transaction?.onEnd(wake);
    const rows = prepareJobs(tables, { name, parent: transaction?.job }, jobs);
    return storeJobsWithin(tables, rows, options.tx);
  }

  async function startAlone(jobs: Jobs, options: StartOptions): Promise<number> {
    const limits = parseLimits(options, { tx: true });
    host.refuseImplicitTransaction();
    host.refuseOwnImplicitTransaction();
    const endWork = host.beginWork();
    try {
      return await storeJobs(tables, prepareJobs(tables, { name }, jobs), limits);
    } finally {
      endWork();
      wake();
    }
  }

  function start<T>(jobs: Jobs, options: StartOptions, toResult: (count: number) => T): Promise<T> {
    const isAlone = options?.tx === undefined;
    // Within a transaction of SQLite, the result is no promise. The type `InTransaction` tells that to the user.
    if (!isAlone && isSynchronous) return toResult(startWithin(jobs, options) as number) as never;
    const store = async () =>
      toResult(await (isAlone ? startAlone(jobs, options) : startWithin(jobs, options)));
    return store();
  }

  return {
    name,
    start: (id, input, options: StartOptions = {}) => start([[id, input]], options, Boolean),
    startMany: (jobs, options: StartOptions = {}) => start(jobs, options, Number),
    async run(id, input, options = {}) {
      const [job] = prepareJobs(tables, { name }, [[id, input]]);
      return await runJob(worker, job!, parseLimits(options));
    },
    get: (id, options = {}) => getJob(tables, { name, id }, options),
    async stop() {
      if (!queue) return;
      queue.handOver();
      await worker.remove(queue);
    },
  };
}
