/**
 * The model: the promises in docs/guarantees.md, written as checks on a history. Each one yields a
 * sentence for every violation that it finds. The checks for `onFailure`, unique keys, and
 * `runDueJobs` have their own files. Nothing here imports the implementation.
 */
import { DUE_JOB_PROMISES } from './due-job-promises.ts';
import {
  allCommitsOf,
  CRASHES_MAX,
  cancelsOf,
  commitsOf,
  completionsOf,
  creatorsOf,
  explicitRetriesOf,
  findEarliestExpiry,
  findNewCheckpoints,
  findStoredBy,
  isAhead,
  isCalm,
  listCommits,
  listSingleRuns,
  mayBeRecreated,
  mayHaveFailed,
  mayRunOutOfCrashes,
  operationsOn,
  overlaps,
  type Promises,
  retriesOf,
  rivalsOf,
  sightingsOf,
  twinsOf,
} from './facts.ts';
import { FAILURE_PROMISES } from './failure-promises.ts';
import type { Effect, History, Job, Operation, RecordedCall } from './history.ts';
import { UNIQUE_KEY_PROMISES } from './unique-key-promises.ts';

export interface Violation {
  readonly promise: string;
  readonly detail: string;
}

export const IDEMPOTENT_FOR_MS = 3_600_000;
/** The errors that a call may throw even if nothing is wrong with the processes or the network. */
const ORDINARY_ERRORS = [
  ...['idempotency-conflict', 'conflict', 'not-found', 'job-failed', 'cancelled', 'in-doubt'],
  ...['declined', 'rolled back'],
];

const PROMISES: Promises = {
  ...FAILURE_PROMISES,
  ...UNIQUE_KEY_PROMISES,
  ...DUE_JOB_PROMISES,

  *'a job completes at most once for each accepted enqueue'(history) {
    for (const job of history.jobs) {
      const accepted = mayBeRecreated(history, job) ? creatorsOf(job).length : 1;
      if (completionsOf(history, job).length > accepted) yield `${job.label} completed again`;
      if (creatorsOf(job).length === 0 && job.attempts.length > 0)
        yield `${job.label} ran, although it was rejected, rolled back, or a duplicate`;
    }
  },

  *'an ID is deduplicated for as long as it is retained'(history) {
    for (const job of history.jobs) {
      const created = creatorsOf(job).filter((call) => call.created);
      if (created.length > 1 && !mayBeRecreated(history, job))
        yield `${job.label} was created twice`;
      for (const other of history.jobs) {
        if (other === job || job.id === undefined || other.id !== job.id) continue;
        const bothStored = Math.max(findStoredBy(job), findStoredBy(other));
        if (bothStored < Math.min(...[job, other].map((one) => findEarliestExpiry(history, one))))
          yield `${job.label} and ${other.label} had the same ID at the same time`;
      }
    }
  },

  *'a job can be read until its retention runs out, and no longer'(history) {
    for (const job of listSingleRuns(history)) {
      const [completion] = completionsOf(history, job);
      const isOnlyOne = history.jobs.every((other) => other === job || other.id !== job.id);
      for (const { began, ended, value } of job.reports) {
        if (!value && findStoredBy(job) < began && ended < findEarliestExpiry(history, job))
          yield `${job.label} disappeared`;
        if (!value || !completion || completion.committed > began || !isOnlyOne) continue;
        if (value.state !== 'completed') yield `${job.label} completed, but is ${value.state}`;
        const { retention } = completion.attempt.settings;
        const longest = Math.max(retention, ...job.enqueues.map((one) => one.settings.retention));
        if (began > completion.committed + longest + 1) yield `${job.label} outlived its retention`;
      }
    }
  },

  *'a job keeps its payload, even after it has finished'(history) {
    for (const job of history.jobs)
      for (const { value } of job.reports) {
        // A job that was skipped for its unique key was never stored with a payload.
        if (
          !value ||
          (value.state === 'skipped' &&
            value.payload === undefined &&
            history.jobs.some((one) => one.id === job.id && one.uniqueKey))
        )
          continue;
        if (!history.jobs.some(({ id, payload }) => id === job.id && payload === value.payload))
          yield `${job.label} is ${value.state} with the payload ${value.payload}`;
      }
  },

  *'a process runs at most `concurrency` handlers of a type at once'(history) {
    for (const name of new Set(history.jobs.map((job) => job.name))) {
      const attempts = history.jobs.flatMap((job) => (job.name === name ? job.attempts : []));
      for (const { process, began, settings, label } of attempts) {
        const running = attempts.filter(
          (one) =>
            one.process === process && one.began <= began && (one.stopped ?? Infinity) > began,
        );
        if (running.length > settings.concurrency) yield `${label} started without a free slot`;
      }
    }
  },

  *'a checkpoint and its writes commit together'(history) {
    for (const write of history.writes)
      if (write.isAcknowledged && !write.committed) yield `${write.label} was lost`;
    for (const job of listSingleRuns(history)) {
      let checkpoint: number | 'completed' = 0;
      for (const { from, to, label } of commitsOf(history, job)) {
        if (from !== checkpoint) yield `${label} started from ${from} instead of ${checkpoint}`;
        checkpoint = to;
      }
    }
  },

  *"a replaced or cancelled attempt can't commit"(history) {
    for (const job of listSingleRuns(history))
      for (const { attempt, committed, label } of commitsOf(history, job)) {
        if (job.attempts.some(({ number, began }) => number > attempt.number && began < committed))
          yield `${label} committed after a newer attempt had started`;
        for (const { kind, call } of operationsOn(history, job, 'restart', 'cancel', 'cancelKey')) {
          if (call.status !== 'resolved' || call.ended > committed) continue;
          // Cancelling by key leaves jobs alone if they're failed or have an effect in doubt.
          if (kind === 'cancelKey' && history.effects.some((one) => one.job === job)) continue;
          const retries =
            kind === 'cancel'
              ? operationsOn(history, job, 'retry', 'restart')
              : explicitRetriesOf(history, job);
          const mayBeRetried = retries.some(overlaps(call.began, committed));
          const isStopped =
            kind === 'restart'
              ? attempt.began < call.began
              : findStoredBy(job) < call.began && !mayBeRetried;
          if (isStopped) yield `${label} committed after ${kind}`;
        }
      }
  },

  *'jobs with the same ordering key run one at a time'(history) {
    for (const [job, other] of listPairs(history)) {
      const commits = allCommitsOf(history, job);
      for (const { committed, label } of allCommitsOf(history, other)) {
        const before = commits.findLast((commit) => commit.committed < committed);
        const after = commits.find((commit) => commit.committed > committed);
        if (!before || !after) continue;
        if (!explicitRetriesOf(history, job).some(overlaps(before.committed, after.committed)))
          yield `${label} committed between two commits of ${job.label}`;
      }
    }
  },

  *'an older job never runs after a newer one, unless an operator asks for that'(history) {
    for (const [older, newer] of listPairs(history)) {
      const late = findCommitAfter(history, [older, newer], 0);
      if (!late || !isAhead(history, older, newer)) continue;
      if (!explicitRetriesOf(history, older).some(overlaps(newer.enqueues[0]!.began, late)))
        yield `${older.label} committed after ${newer.label}`;
    }
  },

  *'jobs that are retried together keep their order'(history) {
    for (const pair of listPairs(history)) {
      if (!isAhead(history, ...pair)) continue;
      const [older, newer] = pair;
      // A bulk retry skips a job whose unique key is taken.
      if (rivalsOf(history, older).length > 0) continue;
      const retries = pair.flatMap((job) => explicitRetriesOf(history, job));
      for (const { listed, call } of retries) {
        if (!listed || !pair.every((job) => isListed(history, job, listed.ids))) continue;
        const first = commitsOf(history, newer).find(({ committed }) => committed > call.began);
        const late = findCommitAfter(history, pair, call.began);
        if (!first || !late) continue;
        const hadItsTurn = older.attempts.some(
          ({ began }) => began > listed.began && began < first.committed,
        );
        // Any bulk retry that started once both had failed has to keep them in order.
        const keepsOrder = (one: Operation) => one.listed && one.call.began >= call.began;
        if (!hadItsTurn && retries.filter(overlaps(listed.began, late)).every(keepsOrder))
          yield `${older.label} committed after ${newer.label}`;
      }
    }
  },

  *'a delayed or snoozed job never starts early'(history) {
    for (const job of history.jobs) {
      const retries = operationsOn(history, job, 'retry', 'restart');
      const due = job.runAt ?? Math.floor(job.enqueues[0]!.began) + (job.delay ?? 0);
      for (const [at, { began, label }] of job.attempts.entries()) {
        if (retries.some(({ call }) => call.began < began)) continue;
        if (began < due) yield `${label} started before it was due`;
        const previous = job.attempts[at - 1];
        if (!previous?.snoozedUntil || mayBeRecreated(history, job)) continue;
        if (
          began < previous.snoozedUntil &&
          isCalm(history, previous.began, previous.began + 20_000)
        )
          yield `${label} started before its snooze was over`;
      }
    }
  },

  *'coalescing never loses a change'(history) {
    for (const job of listSingleRuns(history))
      for (const { value } of job.reports) {
        if (value?.state !== 'skipped') continue;
        // After a lost request, a call that finds its unique key taken leaves a skipped job behind.
        const sharers = history.jobs.filter(({ id }) => id === job.id);
        const rivals = sharers.flatMap((one) => rivalsOf(history, one));
        if (
          ![...listAbsorbers(history, job), ...rivals].some(({ id }) => id === value.coalescedInto)
        )
          yield `${job.label} was merged into ${value.coalescedInto}, which may miss its change`;
      }
  },

  *'a failing job eventually fails'(history) {
    for (const job of listSingleRuns(history)) {
      const checkpoints = findNewCheckpoints(history, job);
      // If an expired job with the same ID left an unanswered effect, this job is also in doubt
      // until an operator resolves that effect.
      const predecessors = history.jobs.filter((other) => other !== job && other.id === job.id);
      const retries = [
        ...operationsOn(history, job, 'retry', 'restart', 'retryFailed', 'resolve'),
        ...predecessors.flatMap((other) => operationsOn(history, other, 'resolve', 'abandon')),
      ];
      let [errors, since] = [0, 0];
      for (const [at, { began, error, settings, hasUsedEffect }] of job.attempts.entries()) {
        const next = job.attempts[at + 1];
        if (!next) break;
        const isWithin = (from: number, until = from) => from < next.began && until > since;
        const isRetried = retries.some(({ call }) => isWithin(call.began, call.ended));
        if (isRetried || hasUsedEffect || checkpoints.some((time) => isWithin(time))) errors = 0;
        // A fault can keep an error from being recorded.
        if (!isRetried && error && error.kind !== 'other' && isCalm(history, began, next.began))
          errors += error.kind === 'fatal' ? Infinity : 1;
        if (errors > retriesOf(settings) && error)
          yield `${next.label} started with no retries left`;
        since = began;
      }
    }
  },

  *"a job that makes progress doesn't run out of retries"(history) {
    for (const job of listSingleRuns(history)) {
      if (history.jobs.some((other) => other !== job && other.id === job.id)) continue;
      for (const { value, ended } of job.reports) {
        if (value?.state !== 'failed' || mayHaveFailed(history, job, ended)) continue;
        // A process can crash after taking a job and before starting its handler.
        const mayHaveCrashed =
          value.attempts >= CRASHES_MAX || value.attempts > job.attempts.length;
        if (!mayHaveCrashed || isCalm(history, job.enqueues[0]!.began, ended))
          yield `${job.label} failed with retries left`;
      }
    }
  },

  *'default retries continue while a provider deduplicates an unanswered call'(history) {
    for (const { id, job, style, requests } of history.effects) {
      if (!job || style !== 'idempotent' || mayBeRecreated(history, job)) continue;
      if (job.attempts.some(({ settings: one }) => one.retries !== undefined || one.atMostOnce))
        continue;
      const began = requests[0]?.at ?? 0;
      for (const { state, effect, ended } of sightingsOf(history, job)) {
        if (state !== 'in-doubt' || effect !== id || mayRunOutOfCrashes(history, { began, ended }))
          continue;
        if (operationsOn(history, job, 'resolve', 'abandon').some(overlaps(0, ended))) continue;
        if (ended < began + IDEMPOTENT_FOR_MS / 2)
          yield `${job.label} is in doubt, although ${id} can be called again`;
      }
    }
  },

  *'an atMostOnce job only starts again by force'(history) {
    for (const job of listSingleRuns(history)) {
      const last = Math.max(...job.attempts.map(({ number }) => number));
      const repeated = job.attempts.filter((one) => one.settings.atMostOnce && one.number < last);
      const forced = operationsOn(history, job, 'retry', 'restart').filter((one) => one.isForced);
      if (repeated.length > forced.length) yield `${repeated.at(-1)!.label} wasn't the last`;
    }
  },

  *"a waiter gets its own job's outcome"(history) {
    for (const job of history.jobs) {
      // A job that had already completed can't have had the unique key.
      const rivals = rivalsOf(history, job).filter(
        (rival) =>
          mayBeRecreated(history, rival) ||
          completionsOf(history, rival).every(
            ({ committed }) => committed > job.enqueues[0]!.began,
          ),
      );
      const sources = [job, ...rivals].flatMap((one) => [one, ...listAbsorbers(history, one)]);
      const results = job.waits.filter(({ status }) => status === 'resolved');
      const isOneRun = rivals.length === 0 && !mayBeRecreated(history, job);
      if (isOneRun && new Set(results.map(({ value }) => value)).size > 1)
        yield `the waiters for ${job.label} got different results`;
      for (const { value } of results)
        if (!sources.some((source) => listResults(history, source).includes(value)))
          yield `a waiter for ${job.label} got ${value}`;
      for (const { code, began } of job.waits) {
        const since = Math.min(began, ...[job, ...rivals].map((one) => one.enqueues[0]!.began));
        const isCalmSince = isCalm(history, since, Infinity);
        const isWrong =
          (code === 'cancelled' && sources.every((one) => cancelsOf(history, one).length === 0)) ||
          (code === 'job-failed' &&
            isCalmSince &&
            !sources.some((one) => mayHaveFailed(history, one, Infinity))) ||
          (code === 'not-found' && isCalmSince && job.enqueues.length === 1);
        if (isWrong) yield `a waiter for ${job.label} got the error ${code}`;
      }
    }
  },

  *'an effect is only called again after pruning, within idempotentFor, or with permission'(
    history,
  ) {
    for (const effect of history.effects) {
      if (new Set(effect.requests.map(({ key }) => key)).size > 1)
        yield `${effect.id} changed its idempotency key`;
      const requests = effect.requests.filter(({ isDeclined }) => !isDeclined);
      let [first, used] = [requests[0]?.at ?? 0, 0];
      for (const { at } of requests.slice(1)) {
        if (at >= findEffectExpiry(history, effect, first)) first = at;
        else if (effect.style === 'idempotent' && at < first + IDEMPOTENT_FOR_MS) continue;
        else if (!(effect.permissions[used++]! < at)) yield `${effect.id} was called again`;
      }
    }
  },

  *"an effect's response is stored at most once, and is what its callers get"(history) {
    for (const effect of history.effects) {
      const stores = listCommits(history, 'store').filter((one) => one.effect === effect);
      const responses: unknown[] = effect.responses.map(({ value }) => value);
      for (const [at, { response, committed }] of stores.entries()) {
        const isRepeated = stores.slice(0, at).some((one) => one.response === response);
        if (isRepeated || (at > 0 && committed < findEffectExpiry(history, effect, 0)))
          yield `${effect.id} was stored again`;
        if (!responses.includes(response)) yield `${effect.id} stored ${response}`;
      }
      const results = effect.hasStore ? stores.map(({ response }) => response) : responses;
      for (const { status, value } of effect.calls)
        if (status === 'resolved' && !results.includes(value))
          yield `${effect.id} returned ${value}`;
    }
  },

  *'a transaction with an idempotency key commits once, and every caller gets its result'(history) {
    for (const { key, call } of history.keyCalls) {
      const commits = listCommits(history, 'key').filter((commit) => commit.key === key);
      const expiryOf = (commit: (typeof commits)[number]) =>
        Math.floor(commit.committed) + commit.call.settings.retention;
      const [own, again] = commits.filter((commit) => commit.call === call);
      if (again) yield `one call for ${key} committed twice`;
      if (own && call.status === 'rejected') yield `${own.label} committed, but was rejected`;
      if (
        own &&
        commits.slice(0, commits.indexOf(own)).some((one) => own.committed < expiryOf(one))
      )
        yield `${own.label} committed while ${key} was retained`;
      const source = commits.find(({ label }) => label === call.value);
      const isValid = own ? source === own : source && call.began < expiryOf(source) + 1;
      if (call.status === 'resolved' && !isValid) yield `a call for ${key} returned ${call.value}`;
    }
  },

  *'a scheduled run commits once, on time, and not while its schedule is paused'(history) {
    const runs = listCommits(history, 'run');
    const callsOf = (kind: string) =>
      history.operations.filter((one) => one.kind === kind).map(({ call }) => call);
    for (const run of runs) {
      if (runs.find(({ id }) => id === run.id) !== run) yield `${run.label} committed again`;
      // An extra run is scheduled for the moment of its trigger, and ignores a pause.
      const isAround = ({ began, ended }: RecordedCall) =>
        began - 1_000 < run.scheduledAt && run.scheduledAt < ended + 1_000;
      if (callsOf('trigger').some(isAround)) continue;
      if (run.committed < run.scheduledAt) yield `${run.label} was early`;
      for (const { status, began, ended } of callsOf('pause')) {
        const isResumed = callsOf('resume').some(
          (one) => one.ended > began && one.began < run.committed,
        );
        if (status === 'resolved' && ended < run.scheduledAt && !isResumed)
          yield `${run.label} ran during a pause`;
      }
    }
  },

  *'a call only throws an unexpected error if a fault explains it'(history) {
    for (const { label, code, began } of history.calls) {
      if (code === undefined || ORDINARY_ERRORS.includes(code)) continue;
      const isFault = ['unavailable', 'deadline-exceeded', 'closed'].includes(code);
      if (!isFault || isCalm(history, began, Infinity)) yield `${label} failed with ${code}`;
    }
  },

  *'no job is lost'(history) {
    const { failedAtEnd } = history;
    if (!failedAtEnd) return;
    const isAccountedFor = (job: Job) =>
      listResults(history, job).length > 0 ||
      cancelsOf(history, job).length > 0 ||
      failedAtEnd.some((id) => id === job.id || job.id === undefined);
    for (const job of history.jobs)
      if (
        findStoredBy(job) < Infinity &&
        ![job, ...listAbsorbers(history, job)].some(isAccountedFor)
      )
        yield `${job.label} never completed, failed, or was cancelled`;
  },
};

export function findViolation(history: History): Violation | undefined {
  for (const [promise, check] of Object.entries(PROMISES))
    for (const detail of check(history)) return { promise, detail };
  return undefined;
}

/** Lists every pair of jobs that share an ordering key, in both orders. */
function listPairs(history: History): [Job, Job][] {
  const jobs = listSingleRuns(history).filter(
    (job) => job.orderingKey !== undefined && job.attempts.length > 0,
  );
  return jobs.flatMap((job) =>
    jobs
      .filter((one) => one !== job && one.name === job.name && one.orderingKey === job.orderingKey)
      .map((other): [Job, Job] => [job, other]),
  );
}

/**
 * Returns the time of the first commit by `job` that follows a commit by `other`, ignoring commits
 * before `since`.
 */
function findCommitAfter(
  history: History,
  [job, other]: [Job, Job],
  since: number,
): number | undefined {
  const findNext = (one: Job, time: number) =>
    allCommitsOf(history, one).find(({ committed }) => committed > time)?.committed;
  return findNext(job, findNext(other, since) ?? Infinity);
}

/**
 * Whether the job is in `ids`. Returns false if another job has used the same ID, because the entry
 * could then be either job.
 */
function isListed(history: History, job: Job, ids: readonly string[]): boolean {
  return ids.includes(job.id!) && history.jobs.every((one) => one === job || one.id !== job.id);
}

/**
 * Lists the jobs that could safely have absorbed this one, because their handlers started after it
 * was enqueued.
 */
function listAbsorbers(history: History, job: Job): Job[] {
  return twinsOf(history, job).filter(
    (twin) =>
      mayBeRecreated(history, twin) ||
      twin.attempts.every(({ began }) => began > job.enqueues[0]!.began),
  );
}

/**
 * Lists the results that the job could have. Every returned result is a candidate, because a
 * handler never learns whether its return value was saved.
 */
function listResults(history: History, job: Job): unknown[] {
  const attempts =
    job.script.end === 'return'
      ? job.attempts.filter(({ finished }) => finished)
      : completionsOf(history, job).map(({ attempt }) => attempt);
  return attempts.map(({ label }) => label);
}

/**
 * The earliest time at which an effect that was called at `since` may have been pruned. An
 * unfinished job keeps its effects.
 */
function findEffectExpiry(history: History, effect: Effect, since: number): number {
  const responded = effect.responses.find(({ at }) => at >= since)?.at ?? Infinity;
  const retention = Math.min(...effect.calls.map(({ settings }) => settings.retention));
  const { job } = effect;
  const ends = job && [
    ...job.attempts.map(({ finished }) => finished ?? Infinity),
    ...(cancelsOf(history, job).length > 0 ? [findEarliestExpiry(history, job)] : []),
  ];
  return Math.max(Math.floor(responded) + retention, ends ? Math.min(...ends) : 0);
}
