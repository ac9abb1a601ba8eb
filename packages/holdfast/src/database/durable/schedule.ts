/** Schedules whose ticks are transactions or jobs. */
import { abortable, linkAbort } from '../../base/abort.ts';
import { sleep } from '../../base/clock.ts';
import type { Client } from '../../client/client.ts';
import type { Grant } from '../../client/grant.ts';
import { waitForStop } from '../../client/schedule/schedule.ts';
import { atomicJobs, Tick, tickId } from '../../client/schedule/tick.ts';
import { errorMessage, invalidArgument } from '../../model/errors.ts';
import type { DurableCalls } from './calls.ts';
import { parseRules, runJobUnder } from './job.ts';
import type { JobRow } from './job-row.ts';
import { commitTick } from './once.ts';
import type { Rows } from './rows.ts';

const RESUME_EVERY_MS = 30_000;

export function scheduleTransactions<Tx>(rows: Rows<Tx>): DurableCalls<Tx>['schedule'] {
  return (name, when, work, options) => {
    const run = toAtomicJob(rows, (tick) => commitTick(rows, tick, (tx) => work(tx, tick)));
    return rows.keep(findClient(rows, work).schedule(name, when, run, options));
  };
}

/** A tick that a closing guard cuts short has not failed. The release of its lock leaves it to another replica. */
function toAtomicJob<Tx>(rows: Rows<Tx>, commit: (tick: Tick) => Promise<unknown>): typeof commit {
  const run = async (tick: Tick): Promise<unknown> => {
    try {
      return await commit(tick);
    } catch (error) {
      if (rows.closing.aborted || rows.context?.closing()) await tick.grant.release();
      throw error;
    }
  };
  atomicJobs.add(run);
  return run;
}

export function scheduleJobs<Tx>(rows: Rows<Tx>): DurableCalls<Tx>['scheduleJob'] {
  return (name, when, work, { retries, backOff, stalledAfter, ...options } = {}) => {
    const hf = findClient(rows, work);
    if (Object(options).timeLimit !== undefined || String(options.overlap) === 'cancel')
      throw invalidArgument(
        `a job runs until it is done, so timeLimit and overlap: 'cancel' do not apply: use stalledAfter, and db.jobs.cancel`,
      );
    const rules = parseRules({ retries, backOff, stalledAfter });
    const run = toAtomicJob(rows, (tick) => {
      const about = { ...rules, id: tick.id, tickAtMs: tick.scheduledAt.getTime() };
      return runJobUnder(rows, { ...about, work: (job) => work(job as never, tick) }, tick.grant);
    });
    const schedule = hf.schedule(name, when, run, options);
    const { controller, signal, unlink } = linkAbort(
      rows.closing,
      hf.context.drain.signal,
      hf.context.closed,
    );
    let resumed: Promise<unknown> | undefined;
    const resume = (atMs: number, attempts: number) => {
      const lock = hf.lock(options.overlap === 'allow' ? tickId(name, atMs) : name);
      // Work that hangs after the loss of its lock must not block all later jobs.
      resumed = lock.tryRun((grant: Grant) =>
        abortable(run(new Tick(name, { atMs, attempts, failures: 0 }, grant)), grant.signal),
      );
      return resumed;
    };
    void resumeJobs(rows, { name, signal, resume }).then(unlink);
    return rows.keep({
      name,
      run: (limits) => schedule.run(limits),
      backfill: (from, until, limits) => schedule.backfill(from, until, limits),
      stop(limits) {
        controller.abort();
        const stopping = Promise.all([schedule.stop(), resumed?.catch(() => {})]).then(() => {});
        return waitForStop(hf.context, name, stopping, limits);
      },
    });
  };
}

/** Finishes the jobs whose ticks the schedule has closed or lost, such as a failed one that an operator has restarted. */
async function resumeJobs<Tx>(
  rows: Rows<Tx>,
  {
    name,
    signal,
    resume,
  }: { name: string; signal: AbortSignal; resume(atMs: number, attempt: number): Promise<unknown> },
): Promise<void> {
  const { clock, log } = rows.context!;
  const report = (error: unknown): void => {
    const text = `schedule "${name}" could not finish its open jobs: ${errorMessage(error)}`;
    if (!signal.aborted) log('error', text, { schedule: name, error });
  };
  while (!signal.aborted) {
    try {
      for (const row of await rows.list<JobRow>({ kind: 'job', prefix: `${name}/` }, { signal })) {
        const { tickAtMs, state, aliveUntilMs, attempt } = row;
        const isOwn = tickAtMs !== undefined && row.name === rows.prefix + tickId(name, tickAtMs);
        if (isOwn && state === 'open' && aliveUntilMs < rows.clock.wall() && !signal.aborted)
          await resume(tickAtMs, attempt + 1).catch(report);
      }
    } catch (error) {
      report(error);
    }
    await sleep(clock, RESUME_EVERY_MS, signal).catch(() => {});
  }
}

function findClient<Tx>({ database }: Rows<Tx>, work: unknown): Client {
  database.drain.signal.throwIfAborted();
  database.dialect.ensureSupports('rows');
  if (typeof work !== 'function')
    throw invalidArgument('expected schedule(name, when, job, options)');
  return database.requireClient();
}
