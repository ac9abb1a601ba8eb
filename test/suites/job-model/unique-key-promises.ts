/**
 * The model's promises about `uniqueKey`. A duplicate that runs anyway is caught in `promises.ts`.
 */
import {
  allCommitsOf,
  completionsOf,
  creatorsOf,
  failureCommitsOf,
  findStoredBy,
  listSingleRuns,
  mayBeRecreated,
  mayBeRetried,
  operationsOn,
  type Period,
  type Promises,
  rivalsOf,
  sightingsOf,
} from './facts.ts';
import type { History, Job, RecordedCall } from './history.ts';

const UNFINISHED = ['delayed', 'waiting', 'running', 'in-doubt'];

export const UNIQUE_KEY_PROMISES: Promises = {
  *'at most one unfinished job has a unique key'(history) {
    for (const { items } of history.listings) {
      const holders = items.filter(
        ({ uniqueKey, state }) => uniqueKey && UNFINISHED.includes(state),
      );
      for (const job of holders) {
        const first = holders.find(
          (one) => one.name === job.name && one.uniqueKey === job.uniqueKey,
        )!;
        if (first !== job) yield `${first.id} was ${first.state} while ${job.id} was ${job.state}`;
      }
    }
    const jobs = listSingleRuns(history).filter(({ uniqueKey }) => uniqueKey);
    const periods = new Map(jobs.map((job) => [job, listUnfinished(history, job)]));
    for (const [job, own] of periods)
      for (const rival of rivalsOf(history, job))
        for (const { began, ended } of periods.get(rival) ?? []) {
          const before = own.findLast((one) => one.ended < began);
          const after = own.find((one) => one.began > ended);
          if (
            before &&
            after &&
            !mayBeRetried(history, job, { began: before.began, ended: after.ended })
          )
            yield `${job.label} and ${rival.label} were unfinished at the same time`;
        }
  },

  *'a duplicate returns a job that had its unique key during the call'(history) {
    for (const job of history.jobs)
      for (const [call, id] of job.duplicates)
        if (!rivalsOf(history, job).some((one) => one.id === id && mayHoldKey(history, one, call)))
          yield `enqueuing ${job.label} returned ${id}`;
  },

  *"a duplicate creates nothing, and doesn't fail"(history) {
    for (const job of history.jobs) {
      if (job.uniqueKey === undefined) continue;
      if (job.enqueues.some(({ code }) => code === 'conflict'))
        yield `enqueuing ${job.label} failed with conflict`;
      if (creatorsOf(job).length > 0) continue;
      for (const { state } of sightingsOf(history, job))
        if (state !== 'skipped') yield `${job.label} is ${state}`;
    }
  },
};

/** The periods in which the job was certainly unfinished at some moment, in order. */
function listUnfinished(history: History, job: Job): Period[] {
  const moments = [
    ...allCommitsOf(history, job).map(({ committed }) => committed),
    ...job.failureCalls.map(({ at }) => at),
  ];
  return [
    { began: job.enqueues[0]!.began, ended: findStoredBy(job) },
    ...moments.map((at) => ({ began: at, ended: at })),
    ...sightingsOf(history, job).filter(({ state }) => UNFINISHED.includes(state)),
  ]
    .filter(({ ended }) => ended < Infinity)
    .sort((a, b) => a.began - b.began);
}

/** The periods in which the job was certainly finished at some moment. */
function listFinished(history: History, job: Job): Period[] {
  const cancels = operationsOn(history, job, 'cancel').map(({ call }) => call);
  return [
    ...failureCommitsOf(history, job).map(({ committed }) => ({
      began: committed,
      ended: committed,
    })),
    ...cancels.filter(({ status, began }) => status === 'resolved' && began > findStoredBy(job)),
    ...sightingsOf(history, job).filter(({ state }) => !UNFINISHED.includes(state)),
  ];
}

function mayHoldKey(history: History, job: Job, call: RecordedCall): boolean {
  // An earlier entry of the same list counts, even if their transaction then rolls back.
  if (job.enqueues.includes(call) && !job.duplicates.has(call)) return true;
  if (!creatorsOf(job).some(({ began }) => began < call.ended)) return false;
  if (mayBeRecreated(history, job)) return true;
  if (completionsOf(history, job).some(({ committed }) => committed < call.began)) return false;
  return listFinished(history, job).every(
    ({ began, ended }) =>
      ended > call.began || mayBeRetried(history, job, { began, ended: call.ended }),
  );
}
