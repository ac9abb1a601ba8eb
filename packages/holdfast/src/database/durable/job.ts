/** Runs a job to its end: takes its lock, enters its row, and repeats attempts that have failed or lost the lock. */
import { linkAbort, onAbort } from '../../base/abort.ts';
import type { Grant } from '../../client/grant.ts';
import { describeError } from '../../client/schedule/run-job.ts';
import { chooseLock } from '../../guard/guard.ts';
import { type Duration, parseDurationStrict } from '../../model/duration.ts';
import { abortError, HoldfastError, invalidArgument, withOutcome } from '../../model/errors.ts';
import { checkOptions } from '../../model/options.ts';
import type { JobOptions, JobRules, JobRun } from './calls.ts';
import { JobAttempt } from './job-attempt.ts';
import { countLostAttempt, endAttempt, failAttempt, type JobRow, readOutcome } from './job-row.ts';
import type { Request, Rows } from './rows.ts';

interface Rules {
  readonly retries: number;
  readonly backOffMs: number;
  readonly stalledAfterMs: number;
}

interface Job<Tx> extends Rules {
  readonly id: string;
  readonly work: (job: JobRun<Tx, never>) => unknown;
  readonly wait?: Duration | undefined;
  readonly signal?: AbortSignal | undefined;
  readonly tickAtMs?: number;
}

const RULES = { retries: 'number', backOff: true, stalledAfter: true } as const;
const NEW_JOB = { state: 'open', isOpen: true, checkpoint: '', commits: 0, failures: 0 } as const;
const DOUBLINGS_MAX = 6;
const REFUSALS_MAX = 3;
const LEAVE_MS_MAX = 2_000;

export function parseRules({ retries = 3, backOff = '1s', stalledAfter = '15m' }: JobRules): Rules {
  if (!Number.isInteger(retries) || retries < 0)
    throw invalidArgument('retries: expected a whole number from 0');
  return {
    retries,
    backOffMs: parseDurationStrict(backOff, 'backOff'),
    stalledAfterMs: parseDurationStrict(stalledAfter, 'stalledAfter'),
  };
}

export async function runJob<Tx, T>(
  rows: Rows<Tx>,
  { id, work }: Pick<Job<Tx>, 'id' | 'work'>,
  options: JobOptions = {},
): Promise<T> {
  rows.checkId(id);
  checkOptions(options, { ...RULES, wait: true, signal: true, ttl: true });
  if (typeof work !== 'function') throw invalidArgument('expected job(id, work, options)');
  const { wait, ttl } = options;
  const job = { id, work, wait, signal: options.signal, ...parseRules(options) };
  const lock = chooseLock({ ...rows.database.options, hf: rows.database.requireLocks() }, id);
  const { signal, unlink } = linkAbort(options.signal, rows.closing);
  let hasHeld = false;
  let refusals = 0;
  try {
    for (;;) {
      let isLost: boolean | undefined;
      const use = async (grant: Grant): Promise<T> => {
        hasHeld = true;
        try {
          return await runJobUnder(rows, job, grant);
        } finally {
          isLost = !grant.held;
        }
      };
      try {
        return await lock.use(use, { wait, ttl, signal });
      } catch (error) {
        if (signal.aborted) throw abortError(signal, hasHeld ? 'unknown' : 'rejected');
        // A caller that has lost the lock, or its place in the queue, waits again like all others.
        if (isLost ?? HoldfastError.is(error, 'session-lost')) continue;
        // A refused entry reveals a loss too, unless the marks are ahead of the engine and refuse every token.
        if (HoldfastError.is(error, 'stale') && ++refusals < REFUSALS_MAX) continue;
        throw hasHeld && isLost === undefined ? withOutcome(error, 'unknown') : error;
      }
    }
  } finally {
    unlink();
  }
}

/** Runs attempts until the job or the grant has ended. */
export async function runJobUnder<Tx, T>(rows: Rows<Tx>, job: Job<Tx>, grant: Grant): Promise<T> {
  const { id, retries, wait = Infinity } = job;
  const grants = await rows.verifier.verify(grant, { mustKnowLock: true });
  const { controller, signal, unlink } = linkAbort(grant.signal, rows.closing);
  const request = { grants, signal, wait: Infinity, ttlMs: grant.session.ttlMs };
  let run = '';
  let hasEntered = false;
  let leaving: Promise<unknown> | undefined;
  const stopWatching = onAbort(signal, () => {
    const isWanted =
      rows.closing.aborted ||
      job.signal?.aborted ||
      rows.context?.closing() ||
      grant.lossReason === 'closed';
    if (isWanted) leaving = rows.beforeClose(() => leave(rows, id, run)).catch(() => {});
  });
  // A successor that gets the lock before this attempt has left would count it as a failure.
  const handOver = () => {
    controller.abort(new HoldfastError('closed', 'the client has been closed'));
    return leaving;
  };
  rows.context?.drain.handovers.add(handOver);
  try {
    for (;;) {
      run = rows.createWriteId();
      const entered = await enter(rows, job, { ...request, wait, run, holder: grant.holder });
      if (entered.state !== 'open') return readOutcome(id, entered);
      hasEntered = true;
      const attempt: JobAttempt<Tx> = new JobAttempt(rows, { id, grant, request }, entered);
      let result: string | undefined;
      let error: unknown;
      try {
        result = await attempt.run(job.work);
      } catch (thrown) {
        error = thrown;
      }
      const isMistake =
        HoldfastError.is(error, 'invalid-argument') || HoldfastError.is(error, 'deadlock');
      const pauseMs = ({ failures }: JobRow) =>
        job.backOffMs * 2 ** Math.min(failures - 1, DOUBLINGS_MAX);
      const ended = await rows.update<JobRow, JobRow>(
        { kind: 'job', id },
        request,
        async ({ row, save }) => {
          if (row && row.state !== 'open') return row;
          if (!attempt.isCurrent(row)) return attempt.giveWay();
          if (result !== undefined) return await save({ ...endAttempt(row, 'done'), result });
          const failed = failAttempt(row, describeError(error), isMistake ? 0 : retries);
          return await save({
            ...failed,
            aliveUntilMs: rows.clock.wall() + pauseMs(failed) + request.ttlMs,
          });
        },
      );
      if (isMistake) throw error;
      if (ended.state !== 'open') return readOutcome(id, ended, error);
      await rows.pause(pauseMs(ended), signal);
    }
  } catch (error) {
    // The database can know of a newer holder before this process does.
    if (HoldfastError.is(error, 'stale') && hasEntered) await grant.release();
    throw error;
  } finally {
    stopWatching();
    unlink();
    await leaving;
    rows.context?.drain.handovers.delete(handOver);
  }
}

/** Fences the earlier holder and reads the checkpoint, in one transaction. */
function enter<Tx>(
  rows: Rows<Tx>,
  { id, retries, stalledAfterMs, tickAtMs }: Job<Tx>,
  { run, holder, ...request }: Request & { run: string; holder: string; ttlMs: number },
): Promise<JobRow> {
  return rows.update<JobRow, JobRow>({ kind: 'job', id }, request, async ({ row, save }) => {
    if (row && (row.state !== 'open' || row.run === run)) return row;
    const before = row && countLostAttempt(row, retries);
    if (before?.state === 'failed') return await save(before);
    const attempt = (row?.attempt ?? 0) + 1;
    const aliveUntilMs = rows.clock.wall() + request.ttlMs;
    return await save({
      ...NEW_JOB,
      tickAtMs,
      ...before,
      run,
      attempt,
      holder,
      hasProgress: false,
      aliveUntilMs,
      stalledAfterMs,
    });
  });
}

/** Ends an attempt without a failure, so that deployments do not use up the retries. */
function leave<Tx>(rows: Rows<Tx>, id: string, run: string): Promise<unknown> {
  return rows.update<JobRow, unknown>(
    { kind: 'job', id },
    { wait: LEAVE_MS_MAX },
    ({ row, save }) => {
      if (row?.run === run) return save(endAttempt(row, 'open'));
      throw new HoldfastError('stale', 'the attempt has already ended');
    },
  );
}
