/**
 * The code that a user would write: a handler that increments one counter per ordering key, and
 * producers that enqueue its jobs.
 */
import { randomUUID } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import type { Job } from '../../../../packages/holdfast/src/jobs/calls.ts';
import { NonRetryableError } from '../../../../packages/holdfast/src/model/non-retryable.ts';
import { andThen } from '../../../../packages/holdfast/src/testing/guard/and-then.ts';
import { type Application, callProvider } from '../jobs/application.ts';
import { tell } from '../jobs/messages.ts';

export interface Payload {
  /**
   * What the handler does between reading the counter and writing it. It only throws, fails, or
   * snoozes in its first attempt.
   */
  readonly plan?: 'throw' | 'fail' | 'snooze' | 'pay' | 'stop the dispatcher';
  /** Makes this payload differ from the others, so that its job can't be coalesced with them. */
  readonly variant?: number;
}

export interface NewJob {
  readonly name: string;
  readonly id: string;
  readonly payload: Payload;
  /** `runAt` is in milliseconds, because a job is sent to its producer as JSON. */
  readonly options: {
    readonly orderingKey: string;
    readonly delay?: number;
    readonly runAt?: number;
  };
}

/**
 * The data that a producer changes in the transaction that enqueues its jobs. Each producer
 * increments its own version number.
 */
export interface Change {
  readonly producer: (typeof PRODUCERS)[number];
  readonly version: number;
}

/** The row that a handler inserts in each of its transactions. */
export interface Entry {
  /** This transaction's position in the commit order for its ordering key. */
  readonly sequence: number;
  readonly id: string;
  readonly attempt: number;
  readonly kind: 'read' | 'add';
  readonly startedAtMs: number;
  readonly writtenAtMs: number;
  /** The version of each producer's data that a `read` saw. */
  readonly versions: Readonly<Record<string, number>>;
}

const PRODUCERS = ['first', 'second', 'slow'] as const;
const WORK_MS = 250;
const SNOOZE_MS = 1_500;
/**
 * Matches the query that a dispatcher sends after claiming ordering keys, to find their next jobs.
 */
const DISPATCHER_READ = /position.*union all|^aggregate .*jobs/s;
/**
 * The real clock, which the databases share because they run on this machine. We keep a reference
 * because some faults replace `Date.now` with a clock that lags.
 */
const readDatabaseClock = Date.now;

/**
 * Returns the prefix for an ordering key's rows. It includes the job type, because two types can
 * use the same key independently.
 */
export function toResource(name: string, orderingKey: string): string {
  return `${name}/${orderingKey}`;
}

export function createOrderingCalls(app: Application) {
  let endTransaction = (_: 'commit' | 'rollback'): Promise<void> => Promise.resolve();
  return {
    defineCounter(name: string, { isFenced = true, coalesce = false } = {}): void {
      const handler = (payload: Payload, job: Job<unknown, number>) =>
        increment(app, job, { name, payload, isFenced });
      app.holdfast.defineJob(name, handler, { coalesce, initialCheckpoint: 0 });
    },
    enqueue: (jobs: readonly NewJob[]) => enqueue(app, jobs),
    /**
     * Resolves when the jobs are inserted, and leaves the transaction open until `endTransaction`.
     */
    async enqueueInTransaction(jobs: readonly NewJob[], change: Change): Promise<void> {
      endTransaction = await enqueueInTransaction(app, jobs, change);
    },
    endTransaction: (ending: 'commit' | 'rollback') => endTransaction(ending),
  };
}

/**
 * Increments the key's counter. It reads and writes in separate transactions, so that only the
 * ordering key and fencing can prevent a lost update, not the isolation level.
 */
async function increment(
  app: Application,
  job: Job<unknown, number>,
  { name, payload, isFenced }: { name: string; payload: Payload; isFenced: boolean },
): Promise<void> {
  const { notes, steps } = app;
  const resource = toResource(name, job.orderingKey!);
  const run = { resource, id: job.id, attempt: job.attempt, startedAtMs: readDatabaseClock() };
  // The control writes in its own transaction instead of the job's. That's its only difference.
  const route = async (callback: (tx: unknown) => unknown) => {
    if (isFenced) return callback;
    await steps.run('unfenced', () => inOwnTransaction(app, async (tx) => callback(tx)));
    return () => {};
  };
  let counter = 0;
  const read = (tx: unknown) =>
    andThen(notes.read(tx, `${resource}/counter`), (value) => {
      counter = Number(value ?? 0);
      return insertEntry(app, tx, { ...run, kind: 'read' });
    });
  const add = (tx: unknown) =>
    andThen(notes.write(tx, `${resource}/counter`, String(counter + 1)), () =>
      insertEntry(app, tx, { ...run, kind: 'add' }),
    );
  await job.saveCheckpoint(job.attempt, await route(read));
  await pause(WORK_MS);
  await followPlan(app, job, payload);
  await steps.run('add', async () => await job.complete(await route(add)));
  tell({ type: 'committed', id: job.id });
}

async function followPlan(
  app: Application,
  job: Job<unknown, number>,
  { plan }: Payload,
): Promise<void> {
  if (plan === 'pay') await job.effect(job.id, () => callProvider(app, job.id, undefined));
  if (job.attempt > 1) return;
  if (plan === 'throw') throw new Error('a planned error');
  if (plan === 'fail') throw new NonRetryableError('a planned failure');
  if (plan === 'snooze') throw job.snooze(SNOOZE_MS);
  if (plan === 'stop the dispatcher') app.steps.stopAtRequest(DISPATCHER_READ);
}

/** Each entry is a new row, so a repeated transaction can't overwrite the evidence. */
function insertEntry(
  app: Application,
  tx: unknown,
  { resource, ...run }: Omit<Entry, 'sequence' | 'writtenAtMs' | 'versions'> & { resource: string },
): unknown {
  const { notes } = app;
  const names = ['sequence', ...(run.kind === 'read' ? PRODUCERS : [])];
  return andThen(readNumbers(app, tx, { resource, names }), ({ sequence = 0, ...versions }) => {
    const entry: Entry = { ...run, sequence, versions, writtenAtMs: readDatabaseClock() };
    const written = notes.write(tx, `${resource}/sequence`, String(sequence + 1));
    return andThen(written, () =>
      andThen(notes.write(tx, `${resource}#${randomUUID()}`, JSON.stringify(entry)), () => {}),
    );
  });
}

/**
 * Reads several numbers in a transaction. It uses `andThen` instead of `await`, because a SQLite
 * transaction's callback has to be synchronous.
 */
function readNumbers(
  app: Application,
  tx: unknown,
  { resource, names: [name, ...names] }: { resource: string; names: readonly string[] },
): Record<string, number> | PromiseLike<Record<string, number>> {
  if (name === undefined) return {};
  return andThen(app.notes.read(tx, `${resource}/${name}`), (value) =>
    andThen(readNumbers(app, tx, { resource, names }), (others) => ({
      [name]: Number(value ?? 0),
      ...others,
    })),
  );
}

async function enqueue(
  { holdfast }: Application,
  jobs: readonly NewJob[],
  tx?: unknown,
): Promise<void> {
  const within = tx === undefined ? {} : { tx };
  for (const name of new Set(jobs.map((job) => job.name))) {
    const handle = holdfast.defineJob<Payload>(name);
    const list = jobs
      .filter((job) => job.name === name)
      .map(({ id, payload, options: { runAt, ...options } }) => ({
        id,
        payload,
        ...options,
        runAt: runAt ? new Date(runAt) : undefined,
      }));
    const { payload, ...options } = list[0]!;
    if (list.length === 1) await handle.enqueue(payload, { ...options, ...within });
    else await handle.enqueueMany(list, within as object);
  }
}

/** Enqueues jobs in a new transaction, and returns a function that commits it or rolls it back. */
async function enqueueInTransaction(
  app: Application,
  jobs: readonly NewJob[],
  { producer, version }: Change,
): Promise<(ending: 'commit' | 'rollback') => Promise<void>> {
  const inserted = Promise.withResolvers<void>();
  const decision = Promise.withResolvers<'commit' | 'rollback'>();
  const rollback = new Error('a planned rollback');
  const ended = inOwnTransaction(app, async (tx) => {
    await enqueue(app, jobs, tx);
    for (const { name, options } of jobs) {
      const resource = toResource(name, options.orderingKey);
      await app.notes.write(tx, `${resource}/${producer}`, String(version));
    }
    inserted.resolve();
    if ((await decision.promise) === 'rollback') throw rollback;
  });
  await Promise.race([inserted.promise, ended]);
  return async (ending) => {
    decision.resolve(ending);
    await ended.catch((error) => {
      if (error !== rollback) throw error;
    });
  };
}

/**
 * Runs a plain transaction. It starts with a dummy write, because a SQLite transaction that reads
 * first fails instead of waiting for the write lock.
 */
function inOwnTransaction({ notes }: Application, callback: (tx: unknown) => Promise<unknown>) {
  return notes.transaction(async (tx) => {
    await notes.write(tx, `transaction#${randomUUID()}`, '');
    await callback(tx);
  });
}
