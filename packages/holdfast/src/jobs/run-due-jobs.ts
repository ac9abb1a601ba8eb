/** `holdfast.runDueJobs` makes this process act as a worker for all its job types and schedules, until nothing is due or time runs out. */
import { abortable } from '../base/abort.ts';
import { abortAfter, sleep, waitAtMost } from '../base/clock.ts';
import { parseDurationStrict } from '../model/duration.ts';
import { HoldfastError, invalidArgument } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';
import type { RunDueJobsOptions, RunDueJobsResult } from './calls.ts';
import { isTemporary } from './limits.ts';
import type { Scheduler } from './schedules/scheduler.ts';
import type { Attempt } from './worker/attempt.ts';
import type { Interruption } from './worker/endings.ts';
import { POLL_MS, type Worker } from './worker/worker.ts';

interface Parts {
  readonly worker: Worker;
  readonly scheduler: Scheduler;
}

/** Jobs only start during this part of the timeout, so that the last ones have time to finish. */
const TAKING_PART = 0.8;
const RETRY_MS = 250;
/**
 * How often to check for scheduled runs, which can come due while a long job is running. Each check
 * also polls for jobs, which postpones the worker's own next poll. Checking a little more often
 * than the worker polls therefore replaces its polls instead of adding to them.
 */
const CHECK_EVERY_MS = 0.9 * POLL_MS;
const IN_TRANSACTION = 'Call runDueJobs after the transaction has committed';
const NO_RESPONSE = new HoldfastError(
  'unavailable',
  "runDueJobs timed out because the database didn't respond.",
);

export async function runDueJobs(
  parts: Parts,
  options: RunDueJobsOptions,
): Promise<RunDueJobsResult> {
  checkOptions(options, { timeout: true });
  const timeoutMs = parseDurationStrict(options.timeout ?? '1m', 'timeout');
  if (timeoutMs === 0) throw invalidArgument('timeout: expected a duration greater than 0.');
  const { worker } = parts;
  const { tables, dueRuns, shutdown } = worker.services;
  const { host } = tables;
  host.ensureNoImplicitTransaction();
  shutdown.draining.throwIfAborted();
  const untilMs = host.clock.now() + timeoutMs;
  await host.waitForEnclosingTransactions({
    name: 'runDueJobs',
    advice: IN_TRANSACTION,
    waitMs: timeoutMs,
  });
  const run = dueRuns.begin();
  const taking = abortAfter(host.clock, TAKING_PART * timeoutMs, NO_RESPONSE);
  let hasTimedOut = true;
  try {
    hasTimedOut = !(await runUntilIdle(parts, taking.signal));
  } finally {
    taking.unlink();
    run.phase = 'waiting';
    if (hasTimedOut)
      await waitAtMost(host.clock, untilMs - host.clock.now(), worker.finishAttempts());
    run.phase = 'leaving';
    const overdueMs = tables.now() - TAKING_PART * timeoutMs;
    await worker.stopDueJobs((attempt) => toInterruption(attempt, overdueMs));
    dueRuns.end(run);
  }
  return { ...run.counts, hasTimedOut };
}

/** Returns false if `signal` aborts first. If the database is failing at that point, this throws its error instead. */
async function runUntilIdle({ worker, scheduler }: Parts, signal: AbortSignal): Promise<boolean> {
  const { clock } = worker.services.tables.host;
  let failure: unknown = NO_RESPONSE;
  while (!signal.aborted) {
    try {
      await abortable(scheduler.openDueRuns(), signal);
      const hasFoundWork = await abortable(worker.takeDueJobs(), signal);
      failure = undefined;
      if (!hasFoundWork) return true;
      await waitAtMost(clock, CHECK_EVERY_MS, abortable(worker.finishAttempts(), signal));
    } catch (error) {
      if (signal.aborted) break;
      if (!isTemporary(error)) throw error;
      failure = error;
      await sleep(clock, RETRY_MS, signal).catch(() => {});
    }
  }
  if (failure) throw failure;
  return false;
}

/**
 * A job that needs more time than a whole call would be handed over forever, and would take a slot from other jobs each time.
 * So if it has been running since `overdueMs` and has nothing to show for it, that uses up one of its retries.
 */
function toInterruption({ row, hasAdvanced }: Attempt, overdueMs: number): Interruption {
  if (hasAdvanced || row.started_at! > overdueMs) {
    const text =
      'runDueJobs timed out, so the job was handed over to the next call or another worker.';
    return { kind: 'hand-over', error: new HoldfastError('closed', text) };
  }
  const text = `Job "${row.id}" didn't finish within one runDueJobs call. Give that call a longer \`timeout\`, or split the job up with job.saveCheckpoint.`;
  return { kind: 'error', error: new HoldfastError('deadline-exceeded', text), isTimeout: true };
}
