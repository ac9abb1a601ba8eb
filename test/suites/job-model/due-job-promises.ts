/**
 * The model's promises about `runDueJobs`. All the other promises apply to the jobs that it runs,
 * too.
 */
import {
  cancelsOf,
  findStoredBy,
  isCalm,
  listCommits,
  type Promises,
  ROUND_TRIPS_MS,
} from './facts.ts';
import type { Attempt, History, RecordedCall } from './history.ts';

/**
 * How long `runDueJobs` may run past its timeout, while it waits for in-flight effects and hands
 * off its jobs.
 */
const CLEANUP_MS_MAX = 10_000;

export const DUE_JOB_PROMISES: Promises = {
  *'runDueJobs returns soon after its timeout, and only gives up near it'(history) {
    for (const { call, timeoutMs } of history.dueRuns) {
      const { began, returned, code, value } = call;
      if (returned === undefined) continue;
      const tookMs = Math.round(returned - began);
      const isPaused = history.troubles.some(
        ({ from, until, isPause }) => isPause && from < returned && until > began,
      );
      if (tookMs > timeoutMs + CLEANUP_MS_MAX && !isPaused)
        yield `a call with a timeout of ${timeoutMs} ms took ${tookMs} ms`;
      if ((value?.hasTimedOut || code === 'unavailable') && tookMs < 0.75 * timeoutMs)
        yield `a call with a timeout of ${timeoutMs} ms gave up after ${tookMs} ms`;
    }
  },

  *'runDueJobs leaves nothing running'(history) {
    const attempts = history.jobs.flatMap((job) => job.attempts);
    for (const { call, isWorker } of history.dueRuns) {
      const { returned, process } = call;
      if (isWorker || returned === undefined) continue;
      const next = findNextDemand(history, call);
      if (next < returned) continue;
      for (const { began, stopped = Infinity, label } of attempts.filter(
        (one) => one.process === process,
      ))
        if (began < next && stopped > returned) yield `${label} ran after the call had returned`;
      for (const { attempt, committed, label } of listCommits(history, 'job'))
        if (attempt.process === process && attempt.began < next && committed > returned)
          yield `${label} committed after the call had returned`;
    }
  },

  *'runDueJobs only returns early if nothing is due'(history) {
    for (const { call } of history.dueRuns) {
      // Another process may have taken a job that it hasn't started yet.
      const startsBy = call.ended + ROUND_TRIPS_MS;
      if (call.value?.hasTimedOut !== false || history.now() < startsBy) continue;
      for (const job of history.jobs) {
        if (job.orderingKey || job.delay || job.runAt || findStoredBy(job) > call.began) continue;
        if (
          cancelsOf(history, job).length > 0 ||
          !isCalm(history, job.enqueues[0]!.began, startsBy)
        )
          continue;
        const isInTime = ({ began, process }: Attempt) =>
          began < (process === call.process ? call.ended : startsBy);
        if (!job.attempts.some(isInTime)) yield `${job.label} didn't start`;
      }
    }
  },
};

/**
 * Finds when another call first asked the same process to run jobs. Ignores the calls that `run`
 * was responsible for cleaning up after.
 */
function findNextDemand(history: History, run: RecordedCall): number {
  const waits = [
    ...history.jobs.flatMap((job) => job.waits),
    ...history.operations.filter(({ kind }) => kind === 'trigger').map(({ call }) => call),
  ].filter(({ returned = Infinity }) => returned > run.began);
  const runs = history.dueRuns
    .map(({ call }) => call)
    .filter(({ returned = Infinity }) => returned > run.returned!);
  const own = [...waits, ...runs].filter(({ process }) => process === run.process);
  return Math.min(...own.map(({ began }) => began));
}
