/** Tells the callers of `run` when their jobs have stopped. One poll serves all of them. */
import { type Deferred, deferred } from '../../base/deferred.ts';
import { refProcess, unrefProcess } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { JobId } from '../../model/work.ts';
import { ACTIVE, type JobChange } from '../job-rows.ts';
import { Loop } from '../loop.ts';
import { select } from '../store/statements.ts';
import { inBatches, type Tables } from '../store/tables.ts';
import { decodeValue } from '../values.ts';
import type { WorkerLease } from './lease.ts';

/** The last state of a job, with the error itself if this process has met it. */
export type JobOutcome = Pick<JobChange, 'state' | 'result' | 'error'> & {
  readonly cause?: unknown;
};

export interface Watch {
  /** Resolves to `undefined` if the database has lost the job. */
  readonly outcome: Promise<JobOutcome | undefined>;
  end(): void;
}

interface WatchedJob {
  readonly name: string;
  readonly callers: Set<Deferred<JobOutcome | undefined>>;
  isWaiting: boolean;
}

const POLL_MS = 200;

export class Results {
  readonly #tables: Tables;
  readonly #lease: WorkerLease;
  readonly #loop: Loop;
  /** The awaited jobs, by their keys. */
  readonly #watches = new Map<string, WatchedJob>();

  constructor(tables: Tables, lease: WorkerLease) {
    this.#tables = tables;
    this.#lease = lease;
    this.#loop = new Loop(tables, 'read the results of jobs', () => this.#poll());
  }

  /** The job must be stored already. A known one may have stopped long ago, so it is read at once. */
  watch({ key, name, isNew }: { key: string; name: string; isNew: boolean }): Watch {
    const caller = deferred<JobOutcome | undefined>();
    const watch = this.#watches.get(key) ?? { name, callers: new Set(), isWaiting: false };
    this.#watches.set(key, watch);
    watch.callers.add(caller);
    this.#loop.wake(isNew ? POLL_MS : 0);
    refProcess();
    const end = (): void => {
      unrefProcess();
      // A pending promise would keep its listeners on the signals of the guard.
      caller.resolve(undefined);
      watch.callers.delete(caller);
      if (watch.callers.size === 0) this.#watches.delete(key);
    };
    return { outcome: caller.promise, end };
  }

  /** The keys of the awaited jobs that do not run in this process. */
  listKeys(name?: string): string[] {
    const local = new Set([...this.#lease.attempts].map(({ row }) => row.key));
    const awaited = [...this.#watches].filter(
      ([key, watch]) => !local.has(key) && (name === undefined || watch.name === name),
    );
    return awaited.map(([key]) => key);
  }

  isAwaited(key: string): boolean {
    return this.#watches.has(key);
  }

  /** Whether the job had no worker when it was last read. */
  isWaiting(key: string): boolean {
    return this.#watches.get(key)?.isWaiting === true;
  }

  report(key: string, outcome: JobOutcome | undefined): void {
    const watch = this.#watches.get(key);
    if (!watch) return;
    if (outcome && ACTIVE.includes(outcome.state!)) watch.isWaiting = outcome.state !== 'running';
    else for (const caller of watch.callers) caller.resolve(outcome);
  }

  async #poll(): Promise<number | undefined> {
    for (const keys of inBatches(this.listKeys())) {
      const columns = ['key', 'state', 'result', 'error'] as const;
      const [rows] = await this.#tables.send([select('jobs', { columns, where: { key: keys } })]);
      const found = new Map(rows.map((row) => [row.key, row]));
      for (const key of keys) this.report(key, found.get(key));
    }
    return this.#watches.size > 0 ? POLL_MS : undefined;
  }
}

/** A job that has stopped may have committed a part of its work, so no outcome is `rejected`. */
export function readResult<T>(
  { name, id }: JobId,
  { state, result = null, error, cause }: JobOutcome,
): T {
  if (state === 'done') return decodeValue(result);
  const options = { outcome: 'unknown', cause } as const;
  const job = `the job "${name}" "${id}"`;
  const remedy =
    'To go on from its checkpoint, call db.jobs.retry(name, id), or run `holdfast jobs retry`';
  if (state === 'parked')
    throw new HoldfastError('in-doubt', `${job} is parked: ${error}`, options);
  if (state === 'failed')
    throw new HoldfastError('job-failed', `${job} has failed: ${error}. ${remedy}`, options);
  throw new HoldfastError('cancelled', `${job} was ${state}. ${remedy}`, options);
}
