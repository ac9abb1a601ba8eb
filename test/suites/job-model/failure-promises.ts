/**
 * The model's promises about `onFailure`. The checks for ordering keys in `promises.ts` cover its
 * commits too.
 */
import {
  cancelsOf,
  commitsOf,
  failureCommitsOf,
  findStoredBy,
  isCalm,
  listCommits,
  listSingleRuns,
  mayBeRetried,
  mayHaveFailed,
  mayRunOutOfCrashes,
  operationsOn,
  overlaps,
  type Period,
  type Promises,
  ROUND_TRIPS_MS,
  sightingsOf,
} from './facts.ts';
import type { Effect, History, Job } from './history.ts';

export const FAILURE_PROMISES: Promises = {
  *'onFailure commits at most once for each failure'(history) {
    for (const job of listSingleRuns(history)) {
      const commits = failureCommitsOf(history, job);
      if (job.script.onFailure === 'keeps throwing' && commits[0])
        yield `${commits[0].label} committed, although it threw`;
      for (const [at, { committed, label }] of commits.entries()) {
        const began = commits[at - 1]?.committed;
        if (began && !mayBeRetried(history, job, { began, ended: committed }))
          yield `${label} committed again`;
      }
    }
  },

  *'a job stays failed after onFailure, until it is retried'(history) {
    for (const job of listSingleRuns(history))
      for (const { committed: began } of failureCommitsOf(history, job))
        for (const { committed: ended, label } of commitsOf(history, job))
          if (ended > began && !mayBeRetried(history, job, { began, ended }))
            yield `${label} committed after onFailure`;
  },

  *'onFailure only runs for a job that has failed'(history) {
    for (const job of listSingleRuns(history))
      for (const { at } of job.failureCalls) {
        if (commitsOf(history, job).some((one) => one.to === 'completed' && one.committed < at))
          yield `onFailure ran for ${job.label}, which had completed`;
        if (!mayHaveFailed(history, job, at) && isCalm(history, job.enqueues[0]!.began, at))
          yield `onFailure ran for ${job.label}, which had retries left`;
        for (const { call } of operationsOn(history, job, 'cancel')) {
          const isCancelled = call.status === 'resolved' && findStoredBy(job) < call.began;
          if (
            isCancelled &&
            call.ended < at &&
            !mayBeRetried(history, job, { began: call.began, ended: at })
          )
            yield `onFailure ran for ${job.label}, which was cancelled`;
        }
      }
  },

  *'onFailure only runs with an effect in doubt for an atMostOnce job, and is told about it'(
    history,
  ) {
    const mayBeAtMostOnce = history.deployments.some(({ atMostOnce }) => atMostOnce);
    for (const job of listSingleRuns(history))
      for (const { at, effectsInDoubt } of job.failureCalls) {
        if (effectsInDoubt.length > 0 && !mayBeAtMostOnce)
          yield `onFailure ran for ${job.label} while ${effectsInDoubt} was in doubt`;
        if (operationsOn(history, job, 'resolve', 'abandon').some(overlaps(0, at))) continue;
        for (const effect of history.effects)
          if (effect.job === job && isUnanswered(effect, at) && !effectsInDoubt.includes(effect.id))
            yield `onFailure wasn't told about ${effect.id}`;
      }
  },

  *'onFailure commits before anything else happens to the job or its ordering key'(history) {
    for (const job of listSingleRuns(history)) {
      if (job.script.onFailure === 'keeps throwing') continue;
      for (const owed of listOwed(history, job)) {
        const commit = failureCommitsOf(history, job).find((one) => one.committed > owed.began);
        for (const [at, what] of listSequels(history, job, owed.ended)) {
          if (commit && commit.committed < at) continue;
          if (!mayBeSkipped(history, job, { began: owed.began, ended: at }))
            yield `${what} while ${job.label} was waiting for onFailure`;
        }
      }
    }
  },

  *'onFailure is only skipped after a forced cancel, repeated crashes, or a missing handler'(
    history,
  ) {
    for (const job of listSingleRuns(history)) {
      if (job.script.onFailure === 'keeps throwing') continue;
      for (const { failureHandler, ended } of sightingsOf(history, job))
        if (
          failureHandler === 'failed' &&
          !mayBeSkipped(history, job, { began: job.enqueues[0]!.began, ended })
        )
          yield `onFailure was skipped for ${job.label}`;
    }
  },

  *'a job is only reported as failed once onFailure is done'(history) {
    for (const job of listSingleRuns(history))
      for (const { state, failureHandler, began, ended } of sightingsOf(history, job)) {
        if (state !== 'failed' || mayBeRetried(history, job, { began, ended })) continue;
        const last = job.attempts.findLast((attempt) => attempt.began < began);
        if (!failureHandler && last?.settings.hasOnFailure)
          yield `${job.label} failed without onFailure`;
        const since =
          commitsOf(history, job).findLast((one) => one.committed < began)?.committed ?? 0;
        const hasCommitted = failureCommitsOf(history, job).some(
          ({ committed }) => committed > since && committed < ended,
        );
        if (failureHandler === 'pending' || (failureHandler === 'completed' && !hasCommitted))
          yield `${job.label} failed, but onFailure hadn't committed`;
      }
  },

  *'onFailure commits once for a scheduled run that fails'(history) {
    const commits = listCommits(history, 'run failure');
    const triggers = history.operations.filter(({ kind }) => kind === 'trigger');
    for (const { id, committed } of commits)
      for (const later of [...commits, ...listCommits(history, 'run')])
        if (
          later.id === id &&
          later.committed > committed &&
          !triggers.some(overlaps(committed, later.committed))
        )
          yield `${later.label} committed after onFailure`;
    if (!history.deployments.every(({ hasOnFailure }) => hasOnFailure)) return;
    for (const { items, ended } of history.listings)
      for (const { name, id, state, failureHandler } of items) {
        if (state !== 'failed' || history.jobs.some((job) => job.name === name)) continue;
        if (failureHandler === 'failed' && mayBeGivenUp(history, { began: 0, ended })) continue;
        if (!commits.some((one) => one.id === id && one.committed < ended))
          yield `the run for ${id} failed without onFailure`;
      }
  },
};

/** Lists the periods that certainly contain a moment when the job was waiting for `onFailure`. */
function listOwed(history: History, job: Job): Period[] {
  // Until the handler's error is recorded, the job is still running, and operators' calls treat it
  // that way.
  const interventions = [
    ...cancelsOf(history, job),
    ...operationsOn(history, job, 'restart', 'retry'),
  ];
  const givenUp = job.attempts.flatMap(({ began, error, settings }) => {
    if (error?.kind !== 'fatal' || !settings.hasOnFailure) return [];
    const [from, until] = [began - ROUND_TRIPS_MS, error.at + ROUND_TRIPS_MS];
    if (!isCalm(history, from, until) || interventions.some(overlaps(from, until))) return [];
    return error.at;
  });
  return [
    ...[...givenUp, ...job.failureCalls.map(({ at }) => at)].map((at) => ({
      began: at,
      ended: at,
    })),
    ...sightingsOf(history, job).filter(({ failureHandler }) => failureHandler === 'pending'),
  ];
}

/** Lists the events after `since` that should have waited for the job's `onFailure`. */
function* listSequels(history: History, job: Job, since: number): Iterable<[number, string]> {
  const inLine = listSingleRuns(history).filter(
    (one) =>
      one === job ||
      (job.orderingKey && one.name === job.name && one.orderingKey === job.orderingKey),
  );
  for (const one of inLine) {
    for (const { committed, label } of commitsOf(history, one))
      if (committed > since) yield [committed, `${label} committed`];
    // After a fault, an attempt that has already been replaced can start late.
    for (const { began, label } of one.attempts)
      if (began > since && isCalm(history, since, began)) yield [began, `${label} started`];
  }
  for (const { kind, call } of operationsOn(history, job, 'cancel', 'retry', 'restart'))
    if (call.status === 'resolved' && call.began > since) yield [call.ended, `${kind} returned`];
  for (const { state, failureHandler, began, ended } of sightingsOf(history, job))
    if (began > since && failureHandler !== 'pending' && state !== 'running')
      yield [ended, `it became ${state}`];
}

function mayBeSkipped(history: History, job: Job, period: Period): boolean {
  const forced = operationsOn(history, job, 'cancel').filter(({ isForced }) => isForced);
  return forced.some(overlaps(period.began, period.ended)) || mayBeGivenUp(history, period);
}

/**
 * Whether Holdfast may have stopped trying to run `onFailure`, because of crashes or because it
 * found no worker that has it.
 */
function mayBeGivenUp(history: History, { began, ended }: Period): boolean {
  if (mayRunOutOfCrashes(history, { began, ended })) return true;
  if (history.deployments.every(({ hasOnFailure }) => hasOnFailure)) return false;
  // If a process has `worker: false`, other processes can't tell whether it defines `onFailure`.
  return (
    !isCalm(history, began, ended) || history.deployments.some((one) => one.backgroundWorkers < 2)
  );
}

function isUnanswered({ requests, responses, permissions }: Effect, time: number): boolean {
  const hasRequest = requests.some(({ at, isDeclined }) => at < time && !isDeclined);
  return hasRequest && [...responses.map(({ at }) => at), ...permissions].every((at) => at > time);
}
