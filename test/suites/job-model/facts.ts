/**
 * What a history proves about a job. Calls overlap and responses get lost, so some facts are only
 * bounds: `may…` means that the history doesn't rule it out.
 */
import type { Call, History, Job, JobWrite, Operation, Write } from './history.ts';

export type Commit<W = JobWrite> = Write & W & { readonly committed: number };

/** How long a fault's consequences can take to show, counted from its end. */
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

/** The calls with which an operator asked for this job to run again, even after newer jobs with its key. */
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
export function creatorsOf(job: Job): Call[] {
  return job.enqueues.filter(({ status, created }) => status !== 'rejected' && created !== false);
}

/** By when the job was certainly stored. */
export function findStoredBy(job: Job): number {
  const stored = job.enqueues.filter(({ created }) => created).map(({ ended }) => ended);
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

/** The jobs whose attempts and commits all belong to one run. */
export function listSingleRuns(history: History): Job[] {
  return history.jobs.filter((job) => !mayBeRecreated(history, job));
}

/** Whether the job certainly came first in line, and was due by the time the other one was enqueued. */
export function isAhead(history: History, job: Job, other: Job): boolean {
  const [call, otherCall] = [job.enqueues[0]!, other.enqueues[0]!];
  const stored = findStoredBy(job);
  const due = Math.max(stored + (job.delay ?? 0) + 1, job.runAt ?? 0);
  if (job.delay !== undefined || job.runAt !== undefined) return due < otherCall.began;
  if (call.began !== otherCall.began) return stored < otherCall.began;
  // They're from one `enqueueMany` call.
  return call.status === 'resolved' && history.jobs.indexOf(job) < history.jobs.indexOf(other);
}

/** Whether nothing interfered with the processes or their network during this period. */
export function isCalm(history: History, from: number, until: number): boolean {
  return !history.troubles.some((one) => one.from < until && one.until + AFTERMATH_MS > from);
}

/** When the job certainly made progress, by saving a checkpoint that it had never saved before. */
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
    return error.kind === 'fatal' || count > settings.retries;
  });
}
