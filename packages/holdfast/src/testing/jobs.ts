/**
 * Runs job handlers in a test, without waiting for delays or backoff. See docs/guides/testing.md.
 */
import { randomId } from '../base/node/system.ts';
import type { AsJson, Job, JobCalls, JobOptions, RunDueJobsResult } from '../jobs/calls.ts';
import { type Duration, parseDurationStrict } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';

/** Options for `runAttempt`. @beta */
export interface RunAttemptOptions<Payload, Checkpoint> extends Pick<JobOptions, 'timeout'> {
  readonly payload: Payload;
  /** What the handler gets as `job.id`. Defaults to a generated ID. */
  readonly id?: string | undefined;
  /** What the handler gets as `job.checkpoint`. It's required if the handler uses checkpoints. */
  readonly checkpoint?: Checkpoint | undefined;
}

/** Options for `runJobs`. @beta */
export interface RunJobsOptions {
  /**
   * Skips ahead exactly this far, and runs the jobs and scheduled runs that become due in that
   * time. By default, it skips until no job is left.
   */
  readonly advanceBy?: Duration | undefined;
}

/**
 * Without `advanceBy`, a job that keeps snoozing or enqueuing itself would otherwise never let the
 * call return.
 */
const SKIPS_MAX = 200;

/**
 * Runs one attempt of a handler with a real `job`, so its transactions and effects work as usual. Resolves with the job's result,
 * or rejects with the error that the handler threw. The handler isn't retried, and doesn't have to be registered with `defineJob`.
 * @beta
 * @example await expect(runAttempt(holdfast, sendInvoice, { payload: { invoiceId: 7 } })).rejects.toThrow('declined');
 */
export async function runAttempt<Tx, Payload, Result, Checkpoint = undefined>(
  holdfast: Pick<JobCalls<Tx>, 'defineJob'>,
  handler: (payload: Payload, job: Job<Tx, Checkpoint>) => Result,
  options: NoInfer<
    RunAttemptOptions<Payload, Checkpoint> &
      (undefined extends Checkpoint ? unknown : { readonly checkpoint: Checkpoint })
  >,
): Promise<AsJson<Awaited<Result>>> {
  if (typeof handler !== 'function')
    throw invalidArgument('Expected runAttempt(holdfast, (payload, job) => …, { payload }).');
  checkOptions<object>(options, { payload: true, id: 'string', checkpoint: true, timeout: true });
  const { payload, id, checkpoint: initialCheckpoint, timeout } = options;
  const thrown = Promise.withResolvers<never>();
  const watchHandler = async (given: Payload, job: Job<Tx, Checkpoint>) => {
    try {
      const result = await handler(given, job);
      // The handler may have caught the error from `snooze`.
      job.signal.throwIfAborted();
      return result;
    } catch (error) {
      thrown.reject(error);
      throw error;
    }
  };
  const settings = { initialCheckpoint, timeout, retries: 0, worker: false };
  const jobs = holdfast.defineJob(`attempt-${randomId()}`, watchHandler, settings);
  const waiting = new AbortController();
  const result = jobs.enqueueAndWait(payload, { id, signal: waiting.signal }).catch((error) => {
    // A timeout or an invalid result fails the job even though the handler didn't throw.
    throw HoldfastError.is(error, 'job-failed') ? (error.cause ?? error) : error;
  });
  try {
    return await Promise.race([thrown.promise, result]);
  } finally {
    waiting.abort();
    await jobs.stop();
  }
}

/**
 * Runs all the enqueued jobs that this instance has a handler for, including any that they enqueue. It skips ahead in time to
 * reach delayed jobs and retries, in the order they become due, and resolves with the same counts as `runDueJobs`. Only Holdfast's
 * own time moves, so `Date.now()` and your database's clock aren't affected.
 *
 * Throws `unsupported` unless the instance uses an in-memory lock backend.
 * @beta
 * @example const { completed, failed } = await runJobs(holdfast, { advanceBy: '1d' });
 */
export async function runJobs(
  holdfast: Pick<JobCalls<unknown>, 'runDueJobs'>,
  options: RunJobsOptions = {},
): Promise<Omit<RunDueJobsResult, 'hasTimedOut'>> {
  checkOptions(options, { advanceBy: true });
  const { advanceBy } = options;
  const calendar = (holdfast as JobCalls<unknown>).jobCalendar;
  const spanMs = advanceBy === undefined ? Infinity : parseDurationStrict(advanceBy, 'advanceBy');
  const untilMs = calendar.now() + Math.ceil(spanMs);
  const total = { completed: 0, failed: 0, inDoubt: 0, rescheduled: 0 };
  for (let skips = 0; ; skips++) {
    const nowMs = calendar.now();
    const { hasTimedOut, ...counts } = await holdfast.runDueJobs();
    if (hasTimedOut)
      throw new HoldfastError(
        'deadline-exceeded',
        "The jobs didn't finish within a minute. Check for a handler that hangs, or that enqueues itself without a delay.",
      );
    for (const name of Object.keys(total) as (keyof typeof total)[]) total[name] += counts[name];
    const next = await calendar.findNext(nowMs);
    // A schedule always has another run, so only skip to it if `advanceBy` limits how far to go.
    const nextRunMs = advanceBy === undefined ? Infinity : await calendar.findNextRun(nowMs);
    const nextMs = Math.min(next?.dueAtMs ?? Infinity, nextRunMs, untilMs);
    if (nextMs === Infinity || nowMs >= untilMs) return total;
    if (advanceBy === undefined && skips === SKIPS_MAX)
      throw invalidArgument(
        `After skipping ahead ${SKIPS_MAX} times, the "${next!.name}" job "${next!.id}" is still waiting. If a job repeats forever, pass \`advanceBy\` to say how far to go.`,
      );
    calendar.skipTo(nextMs);
  }
}
