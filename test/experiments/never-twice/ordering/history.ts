/**
 * Records what the producers, the operator, and the faults did, so that we can compare it with what
 * the handlers wrote. We note the time before sending each call and after its response arrives, so
 * we know for sure when one call committed before another began.
 */
import type { Random } from '../../../../packages/holdfast/src/base/random.ts';
import type { JobReport } from '../../../../packages/holdfast/src/model/jobs.ts';
import type { Fault } from '../jobs/faults.ts';
import type { Scene } from '../jobs/scene.ts';
import { type Change, type Entry, type NewJob, toResource } from './application.ts';

export interface CallTiming {
  readonly calledAtMs: number;
  readonly returnedAtMs: number;
}

/** For a job in a transaction, `returnedAtMs` is when that transaction ended. */
export interface Enqueued extends NewJob, CallTiming {
  readonly resource: string;
  readonly isCommitted: boolean;
  /** The jobs that came before this one in the same call. */
  readonly listedAfter: readonly string[];
  readonly change: Change | undefined;
}

/** A call that cancelled one job by `id`, or all jobs with an ordering key if `id` is undefined. */
export interface Cancel extends CallTiming {
  readonly resource: string;
  readonly id: string | undefined;
}

export interface Retry extends CallTiming {
  readonly id: string;
  readonly hadFailed: boolean;
}

export interface Crash {
  readonly fault: Fault;
  readonly atMs: number;
  /** The jobs that the victim was running, according to the database. */
  readonly jobs: readonly JobReport[];
  /**
   * True if the process froze inside a SQLite transaction. That blocks the whole file, so we don't
   * expect a timely takeover.
   */
  readonly blocksDatabase: boolean;
}

export interface Hold extends CallTiming {
  /** The keys on which no later job finished while the transaction was open. */
  readonly blocked: readonly string[];
}

export class History {
  readonly jobs = new Map<string, Enqueued>();
  readonly cancels: Cancel[] = [];
  readonly retries: Retry[] = [];
  readonly crashes: Crash[] = [];
  readonly holds: Hold[] = [];
  /**
   * True while the long transaction is waiting for a later job to finish on some key. We don't
   * inject crashes during that time, because the delay would look like the transaction blocking the
   * key.
   */
  isCatchingUp = false;
  /** The snoozed jobs as the operator saw them, by ID. */
  readonly snoozes = new Map<string, JobReport>();
  /**
   * The payment that was in doubt until `resolvedAtMs`, followed by the jobs behind it. They must
   * run in exactly this order.
   */
  doubt: { readonly ids: readonly string[]; readonly resolvedAtMs: number } | undefined;
  readonly counts: Record<string, number> = {};

  count(event: string): void {
    this.counts[event] = (this.counts[event] ?? 0) + 1;
  }

  addJobs(
    jobs: readonly NewJob[],
    call: Pick<Enqueued, keyof CallTiming | 'isCommitted' | 'change'>,
  ) {
    for (const [at, job] of jobs.entries()) {
      const resource = toResource(job.name, job.options.orderingKey);
      const listedAfter = jobs.slice(0, at).map(({ id }) => id);
      this.jobs.set(job.id, { ...job, ...call, resource, listedAfter });
    }
  }
}

export interface Key {
  readonly name: string;
  readonly orderingKey: string;
}

/** The state that the producers, the operator, and the fault injector share. */
export interface Workload {
  readonly scene: Scene;
  readonly history: History;
  readonly random: Random;
  /** The two job types. They have the same handler, but only the second one coalesces. */
  readonly names: { readonly plain: string; readonly coalescing: string };
  /** The keys that the producers keep busy. */
  readonly keys: readonly Key[];
  /** How many jobs were waiting on each ordering key when the operator last looked. */
  readonly backlogs: Map<string, number>;
  /** Aborts after the last fault. */
  readonly signal: AbortSignal;
}

/** What's in the database after a workload. */
export interface Evidence {
  readonly history: History;
  readonly hasServer: boolean;
  readonly reports: ReadonlyMap<string, JobReport>;
  /** The counter and entries for each ordering key. The entries are in commit order. */
  readonly resources: ReadonlyMap<string, { readonly counter: number; readonly entries: Entry[] }>;
}

export function countLostUpdates({ resources }: Evidence): { updates: number; lost: number } {
  let [updates, lost] = [0, 0];
  for (const { counter, entries } of resources.values()) {
    const adds = entries.filter(({ kind }) => kind === 'add').length;
    updates += adds;
    lost += adds - counter;
  }
  return { updates, lost };
}

export async function timeCall(call: () => Promise<unknown>): Promise<CallTiming> {
  const calledAtMs = Date.now();
  await call();
  return { calledAtMs, returnedAtMs: Date.now() };
}

/**
 * Returns the resources that have a finished job that passes `filter`. `finishedAtMs` comes from
 * `performance.now()`.
 */
export function findActiveResources(
  { scene, history }: Workload,
  filter: (job: Enqueued, finishedAtMs: number) => boolean,
): Set<string> {
  const finished = scene.replicas.flatMap(({ commits }) => [...commits]);
  return new Set(
    finished.flatMap(([id, timesMs]) => {
      const job = history.jobs.get(id);
      return job && filter(job, timesMs.at(-1)!) ? [job.resource] : [];
    }),
  );
}
