/**
 * Derives facts about a job from a history. Calls overlap and responses get lost, so some facts are
 * uncertain. A name that starts with `may` means that the history doesn't rule it out.
 */
import type {
  Enqueue,
  History,
  Job,
  JobWrite,
  Operation,
  Settings,
  Status,
  Write,
} from './history.ts';

export type Commit<W = JobWrite> = Write & W & { readonly committed: number };

/** A time range that contains an event whose exact time is unknown. */
export interface Period {
  readonly began: number;
  readonly ended: number;
}

/** Each check yields a sentence for every violation that it finds. */
export type Promises = Record<string, (history: History) => Iterable<string>>;

/** A job or its `onFailure` handler fails after this many crashes without progress. */
export const CRASHES_MAX = 5;
/**
 * Without faults, a few round trips take less than this, even if the simulation hops ahead in
 * between.
 */
export const ROUND_TRIPS_MS = 2_500;
const DEFAULT_RETRIES = 3;
/** How long after a fault has ended it can still have visible effects. */
const AFTERMATH_MS = 5_000;

export function listCommits<Kind extends Write['kind']>(
  history: History,
  kind: Kind,
): Commit<{ kind: Kind }>[] {
  const commits = history.writes.filter((write) => write.kind === kind && write.committed);
  return (commits as Commit<{ kind: Kind }>[]).sort((a, b) => a.committed - b.committed);
}

export function commitsOf(history: History, job: Job): Commit[] {
  return listCommits(history, 'job').filter((commit) => commit.job === job);
}

export function completionsOf(history: History, job: Job): Commit[] {
  return commitsOf(history, job).filter(({ to }) => to === 'completed');
}

export function failureCommitsOf(history: History, job: Job): Commit<{ kind: 'failure' }>[] {
  return listCommits(history, 'failure').filter((commit) => commit.job === job);
}

/** The commits of the job's handler and of its `onFailure`, in order. */
export function allCommitsOf(history: History, job: Job): Commit<unknown>[] {
  const commits = [...commitsOf(history, job), ...failureCommitsOf(history, job)];
  return commits.sort((a, b) => a.committed - b.committed);
}

/**
 * What `get` and `list` said about the job. An ID only identifies a job if no other job has used
 * that ID.
 */
export function sightingsOf(history: History, job: Job): (Period & Status)[] {
  if (history.jobs.some((other) => other !== job && other.id === job.id)) return [];
  return [
    ...job.reports.flatMap(({ began, ended, value }) => (value ? { ...value, began, ended } : [])),
    ...history.listings.flatMap(({ began, ended, items }) =>
      items.filter(({ id }) => id === job.id).map((item) => ({ ...item, began, ended })),
    ),
  ];
}

export function retriesOf({ retries }: Settings): number {
  return retries ?? DEFAULT_RETRIES;
}

/** Matches the operations that may have taken effect during this period. */
export function overlaps(from: number, until: number): (operation: Operation) => boolean {
  return ({ call }) => call.began < until && call.ended > from;
}

/** Whether an operator may have made the job run again during this period. */
export function mayBeRetried(history: History, job: Job, { began, ended }: Period): boolean {
  return operationsOn(history, job, 'retry', 'restart', 'retryFailed').some(overlaps(began, ended));
}

export function operationsOn(
  history: History,
  job: Job,
  ...kinds: Operation['kind'][]
): Operation[] {
  return history.operations.filter(({ kind, call, covers }) => {
    const mayApply = call.status !== 'rejected' && call.ended > job.enqueues[0]!.began;
    return mayApply && kinds.includes(kind) && covers(job);
  });
}

/**
 * Lists the operator calls that explicitly asked for this job to run again, even if newer jobs with
 * its ordering key have already run.
 */
export function explicitRetriesOf(history: History, job: Job): Operation[] {
  return operationsOn(history, job, 'retry', 'restart', 'retryFailed').filter(
    ({ kind, isForced }) => kind !== 'retryFailed' || isForced,
  );
}

/** The calls that may have cancelled the job. */
export function cancelsOf(history: History, job: Job): Operation[] {
  return operationsOn(history, job, 'cancel', 'cancelKey', 'cancelFailed', 'abandon').filter(
    ({ kind, call }) => {
      // After a lost response, a call can report fewer jobs than it cancelled.
      if (call.value === 0 && isCalm(history, call.began, call.ended)) return false;
      if (kind !== 'cancelFailed' || !isCalm(history, job.enqueues[0]!.began, call.ended))
        return true;
      return mayHaveFailed(history, job, call.ended);
    },
  );
}

/** The calls that may have stored the job. */
export function creatorsOf(job: Job): Enqueue[] {
  return job.enqueues.filter(
    (call) => call.status !== 'rejected' && call.created !== false && !job.duplicates.has(call),
  );
}

/** Returns the time by which the job was certainly stored. */
export function findStoredBy(job: Job): number {
  const stored = creatorsOf(job)
    .filter(({ created }) => created)
    .map(({ ended }) => ended);
  return Math.min(...stored, ...job.attempts.map(({ began }) => began));
}

/** The jobs that `coalesce` may have merged this one into. */
export function twinsOf(history: History, job: Job): Job[] {
  if (job.name !== 'sync' || job.orderingKey === undefined) return [];
  return history.jobs.filter(
    (other) =>
      other !== job && other.payload === job.payload && other.orderingKey === job.orderingKey,
  );
}

/** The other jobs that have this job's unique key. */
export function rivalsOf(history: History, job: Job): Job[] {
  if (job.uniqueKey === undefined) return [];
  return history.jobs.filter(
    (other) => other !== job && other.name === job.name && other.uniqueKey === job.uniqueKey,
  );
}

/** The earliest time at which the job's retention may have run out. */
export function findEarliestExpiry(history: History, job: Job): number {
  const creators = creatorsOf(job);
  const end = Math.min(
    ...job.attempts.map(({ finished }) => finished ?? Infinity),
    ...cancelsOf(history, job).map(({ call }) => call.began),
    twinsOf(history, job).length > 0 ? job.enqueues[0]!.began : Infinity,
  );
  return Math.floor(end) + Math.min(...creators.map(({ settings }) => settings.retention));
}

/** Whether a repeated call may have created the job a second time, after it had expired. */
export function mayBeRecreated(history: History, job: Job): boolean {
  const creators = creatorsOf(job);
  if (creators.length < 2) return false;
  const expiry = findEarliestExpiry(history, job);
  return expiry < Infinity && creators.some(({ ended }) => ended >= expiry);
}

/**
 * Lists the jobs that can't have been pruned and recreated, so all of their attempts and commits
 * belong to one run.
 */
export function listSingleRuns(history: History): Job[] {
  return history.jobs.filter((job) => !mayBeRecreated(history, job));
}

/**
 * Whether `job` was certainly enqueued before `other`, and was already due when `other` was
 * enqueued.
 */
export function isAhead(history: History, job: Job, other: Job): boolean {
  const [call, otherCall] = [job.enqueues[0]!, other.enqueues[0]!];
  const stored = findStoredBy(job);
  const due = Math.max(stored + (job.delay ?? 0) + 1, job.runAt ?? 0);
  if (job.delay !== undefined || job.runAt !== undefined) return due < otherCall.began;
  if (call.began !== otherCall.began) return stored < otherCall.began;
  // Both jobs come from the same `enqueueMany` call, so the order of the list decides.
  if (job.duplicates.has(call)) return false;
  return call.status === 'resolved' && history.jobs.indexOf(job) < history.jobs.indexOf(other);
}

/** Whether nothing interfered with the processes or their network during this period. */
export function isCalm(history: History, from: number, until: number): boolean {
  return !history.troubles.some((one) => one.from < until && one.until + AFTERMATH_MS > from);
}

/** Whether there were enough faults during this period for crashes alone to make a job give up. */
export function mayRunOutOfCrashes(history: History, { began, ended }: Period): boolean {
  const faults = history.troubles.filter(
    ({ from, until }) => from < ended && until + AFTERMATH_MS > began,
  );
  return faults.length >= CRASHES_MAX;
}

/**
 * Returns the times when the job certainly made progress by saving a checkpoint that it had never
 * saved before.
 */
export function findNewCheckpoints(history: History, job: Job): number[] {
  const saves = commitsOf(history, job).filter(({ to }) => typeof to === 'number');
  return saves
    .filter((save) => saves.find(({ to }) => to === save.to) === save)
    .map(({ committed }) => committed);
}

/** Whether errors may have made the job fail by this time. Crashes aren't considered. */
export function mayHaveFailed(history: History, job: Job, time: number): boolean {
  const progress = [
    ...findNewCheckpoints(history, job),
    ...job.attempts.flatMap(({ newEffects }) => newEffects),
  ];
  const errors = job.attempts.flatMap(({ error }) => error?.at ?? []);
  return job.attempts.some(({ began, error, settings }) => {
    if (settings.atMostOnce) return began < time;
    if (!error || error.at > time) return false;
    const since = Math.max(0, ...progress.filter((at) => at < error.at));
    const count = errors.filter((at) => at > since && at <= error.at).length;
    return error.kind === 'fatal' || count > retriesOf(settings);
  });
}
