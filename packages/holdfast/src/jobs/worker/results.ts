/**
 * Notifies `enqueueAndWait` callers when their jobs finish or get stuck. A single poll serves all
 * of them.
 */
import { onAbort } from '../../base/abort.ts';
import { refProcess, unrefProcess } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { JobId } from '../../model/jobs.ts';
import { ACTIVE, type JobChange, WAITING } from '../job-rows.ts';
import { LARGE, readValue } from '../large-values.ts';
import { Loop } from '../loop.ts';
import { whereHolder } from '../ordering/lookups.ts';
import { type JobIdentity, OUTCOME, toRetiredKey } from '../retention.ts';
import type { Listener } from '../store/contract.ts';
import type { JobRow } from '../store/schema.ts';
import { SideConnection } from '../store/side-connection.ts';
import { select } from '../store/statements.ts';
import { inBatches, type Tables } from '../store/tables.ts';
import { decodeValue } from '../values.ts';
import type { WorkerLease } from './lease.ts';

/** A job's final state, plus the original error if it was thrown in this process. */
export type JobOutcome = Pick<JobChange, (typeof OUTCOME)[number] | 'large_result'> & {
  readonly cause?: unknown;
};

export interface Watch {
  /** Resolves to `undefined` if the job is no longer in the database. */
  readonly outcome: Promise<JobOutcome | undefined>;
  end(): void;
}

export interface AwaitedJob extends JobId, JobIdentity {
  /** True if the caller enqueued the job itself. Only such a job sends a notification when it ends. */
  readonly isNew: boolean;
  readonly ordering_hash?: string | null;
}

interface WatchedJob {
  readonly job: AwaitedJob;
  readonly callers: Set<PromiseWithResolvers<JobOutcome | undefined>>;
  /** From the stored job, whose ordering key may differ from the one that the caller passed. */
  orderingHash: string | null;
  isWaiting: boolean;
  /** The error that made the job give up, while its `onFailure` handler is pending. */
  cause?: unknown;
  /** Set while the job's large result is being read. */
  reading?: Promise<void> | undefined;
}

const POLL_MS = 200;
/** With notifications, the poll only has to catch what they miss, such as a job that an operator cancelled. */
const LISTENING_POLL_MS = 1_000;
/** How long an unused listening connection stays open, and how long to wait before opening another one. */
const LISTEN_MS = 30_000;
const COLUMNS = [...OUTCOME, 'key', 'enqueue_id', 'ordering_hash'] as const;

type PolledJob = Pick<JobRow, (typeof COLUMNS)[number]>;

export class Results {
  readonly #tables: Tables;
  readonly #lease: WorkerLease;
  readonly #loop: Loop;
  /** The jobs that callers are waiting for, keyed by `identify(job)`. */
  readonly #watches = new Map<string, WatchedJob>();
  /** Receives notifications if this process isn't a worker, and so has no connection for its lease. */
  readonly #connection: SideConnection;
  #connectAtMs = -Infinity;

  constructor(tables: Tables, lease: WorkerLease, listener: Listener) {
    this.#tables = tables;
    this.#lease = lease;
    this.#connection = new SideConnection(tables.host, LISTEN_MS, listener);
    onAbort(tables.closed, () => this.#connection.close());
    this.#loop = new Loop(tables, 'read job results', () => this.#poll());
  }

  /**
   * The job must already be stored. If its ID was a duplicate, it may have finished long ago, so we
   * read it immediately.
   */
  watch(job: AwaitedJob): Watch {
    const { isNew, ordering_hash: orderingHash = null } = job;
    const identity = identify(job);
    const caller = Promise.withResolvers<JobOutcome | undefined>();
    const watch: WatchedJob = this.#watches.get(identity) ?? {
      job,
      callers: new Set(),
      orderingHash,
      isWaiting: false,
    };
    this.#watches.set(identity, watch);
    watch.callers.add(caller);
    this.#loop.wake(isNew && !this.#shouldConnect ? POLL_MS : 0);
    refProcess();
    const end = (): void => {
      unrefProcess();
      // A promise that never settles would leak its listeners on the guard's signals.
      caller.resolve(undefined);
      watch.callers.delete(caller);
      if (watch.callers.size === 0) this.#watches.delete(identity);
    };
    return { outcome: caller.promise, end };
  }

  /** Reads the results right away, if any job of this type is being awaited. */
  wake(name: string): void {
    if (this.isAwaiting(name)) this.#loop.wake();
  }

  /** Whether a call is waiting for a job of this type that isn't running in this process. */
  isAwaiting(name: string): boolean {
    return this.#listRemote().some(({ job }) => job.name === name);
  }

  /**
   * Returns the keys of the awaited jobs that aren't running in this process, plus the jobs that hold their ordering keys. If
   * no worker runs those, the awaited jobs would wait forever.
   */
  async listNeededKeys(name: string): Promise<string[]> {
    const watches = this.#listRemote().filter(({ job }) => job.name === name);
    const keys = watches.map(({ job }) => job.key);
    const hashes = watches.flatMap(({ orderingHash }) => orderingHash ?? []);
    if (hashes.length === 0) return keys;
    const [holders] = await this.#tables.send([
      select('jobs', { columns: ['key'], where: whereHolder([...new Set(hashes)]) }),
    ]);
    return [...keys, ...holders.map(({ key }) => key)];
  }

  isAwaited(job: JobIdentity): boolean {
    return this.#watches.has(identify(job));
  }

  /** Whether a call is waiting for this job, or for a later one with its ordering key. */
  isNeeded(job: JobIdentity & Pick<JobRow, 'ordering_hash'>): boolean {
    const { ordering_hash } = job;
    if (this.isAwaited(job)) return true;
    return (
      ordering_hash !== null &&
      [...this.#watches.values()].some((one) => one.orderingHash === ordering_hash)
    );
  }

  /**
   * Whether, at the last read, the job was only waiting for a free worker. It's also true if the
   * job that holds its ordering key was waiting for one.
   */
  isWaiting(job: JobIdentity): boolean {
    return this.#watches.get(identify(job))?.isWaiting === true;
  }

  report(
    job: JobIdentity,
    outcome: (JobOutcome & Pick<JobChange, 'failure_handler'>) | undefined,
  ): void {
    const watch = this.#watches.get(identify(job));
    if (!watch) return;
    if (outcome?.failure_handler === 'pending') watch.cause = outcome.cause;
    if (outcome && ACTIVE.includes(outcome.state!)) watch.isWaiting = needsWorker(outcome);
    else {
      const final = outcome && { cause: watch.cause, ...outcome };
      for (const caller of watch.callers) caller.resolve(final);
    }
  }

  #listRemote(): WatchedJob[] {
    const local = new Set([...this.#lease.attempts].map(({ row }) => identify(row)));
    return [...this.#watches.values()].filter(({ job }) => !local.has(identify(job)));
  }

  async #poll(): Promise<number | undefined> {
    for (const watches of inBatches(this.#listRemote())) {
      const rows = await this.#readJobs(watches.map(({ job }) => job));
      const holders = await this.#readHolders(
        rows.flatMap((row) => (row?.state === 'queued' ? row : [])),
      );
      for (const [at, watch] of watches.entries()) {
        const row = rows[at];
        if (row?.result === LARGE) this.#reportLarge(watch, row);
        else this.report(watch.job, row);
        if (!row) continue;
        watch.orderingHash = row.ordering_hash;
        watch.isWaiting ||= holders.some(
          (one) => one.ordering_hash === row.ordering_hash && needsWorker(one),
        );
      }
    }
    if (this.#watches.size === 0) return undefined;
    const isNotified =
      this.#isListening && [...this.#watches.values()].every(({ job }) => job.isNew);
    return isNotified ? LISTENING_POLL_MS : POLL_MS;
  }

  /** Reads a large result in the background, so that it doesn't hold up the other callers. If that fails, the next poll tries again. */
  #reportLarge(watch: WatchedJob, row: PolledJob): void {
    const read = async (): Promise<void> => {
      const large_result = await readValue(this.#tables, { row, column: 'result' }, {}).catch(
        () => {},
      );
      if (large_result) this.report(watch.job, { ...row, large_result });
      watch.reading = undefined;
    };
    watch.reading ??= read();
  }

  /** Returns each job's row. If a newer job has taken the ID, the outcome comes from the job's retired row. */
  async #readJobs(jobs: readonly JobIdentity[]): Promise<(PolledJob | undefined)[]> {
    const read = async (key: string[]): Promise<PolledJob[]> => {
      if (key.length === 0) return [];
      const statement = select('jobs', { columns: COLUMNS, where: { key }, isConfirmed: true });
      return (await this.#tables.send([statement], { via: this.#chooseConnection() }))[0];
    };
    const rows = await read(jobs.map(({ key }) => key));
    const found = new Map(rows.map((row) => [identify(row), row]));
    const retired = await read(jobs.filter((job) => !found.has(identify(job))).map(toRetiredKey));
    const readRetired = (job: JobIdentity): PolledJob | undefined => {
      const row = retired.find(({ key }) => key === toRetiredKey(job));
      return row && { ...row, ...decodeValue<JobOutcome>(row.result) };
    };
    return jobs.map((job) => found.get(identify(job)) ?? readRetired(job));
  }

  /** Only deadlock detection needs this, so it's skipped unless a handler might be the one that's waiting. */
  async #readHolders(
    jobs: readonly Pick<JobRow, 'ordering_hash'>[],
  ): Promise<Pick<JobRow, 'ordering_hash' | 'state'>[]> {
    if (jobs.length === 0 || this.#lease.attempts.size === 0) return [];
    const where = whereHolder(jobs.map((job) => job.ordering_hash!));
    const [holders] = await this.#tables.send([
      select('jobs', { columns: ['ordering_hash', 'state'], where }),
    ]);
    return holders;
  }

  /**
   * Polling on the listening connection is what opens it, keeps it open, and detects when it stops
   * responding.
   */
  #chooseConnection(): SideConnection | undefined {
    if (this.#connection.isListening) return this.#connection;
    if (!this.#shouldConnect) return undefined;
    this.#connectAtMs = this.#tables.host.clock.now() + LISTEN_MS;
    return this.#connection;
  }

  get #isListening(): boolean {
    return this.#lease.isListening || this.#connection.isListening;
  }

  get #shouldConnect(): boolean {
    const { host } = this.#tables;
    const { canNotify, connectsThroughPool } = host.requireStore();
    if (!canNotify || connectsThroughPool || host.isServerless) return false;
    return !this.#isListening && host.clock.now() >= this.#connectAtMs;
  }
}

function identify({ key, enqueue_id }: JobIdentity): string {
  return `${key} ${enqueue_id}`;
}

function needsWorker(job: Pick<JobChange, 'state'>): boolean {
  return WAITING.some((state) => state === job.state);
}

/**
 * Returns the job's result or throws. The error's outcome is always `unknown`, because the job may
 * have committed some of its writes.
 */
export function readResult<T>(
  { name, id }: JobId,
  { state, result = null, large_result, error, cause }: JobOutcome,
): T {
  if (state === 'completed') return decodeValue(large_result ?? result);
  const options = { outcome: 'unknown', cause } as const;
  const job = `The "${name}" job "${id}"`;
  const remedy =
    'To resume it from its checkpoint, call holdfast.jobs.retry(name, id) or run `holdfast jobs retry`.';
  if (state === 'in-doubt')
    throw new HoldfastError('in-doubt', `${job} is in doubt: ${error}`, options);
  if (state === 'failed')
    throw new HoldfastError('job-failed', `${job} failed. ${remedy} Cause: ${error}`, options);
  if (state === 'skipped') throw new HoldfastError('cancelled', `${job} was skipped.`, options);
  throw new HoldfastError('cancelled', `${job} was ${state}. ${remedy}`, options);
}
