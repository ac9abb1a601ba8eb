/**
 * Stores new jobs. The steps are written as a generator so that they also work inside SQLite's
 * synchronous transactions.
 */
import { randomId } from '../base/node/system.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../model/errors.ts';
import type { JobId } from '../model/jobs.ts';
import { checkOptions } from '../model/options.ts';
import type { JobEntry } from './calls.ts';
import type { Limits } from './host.ts';
import { generateJobId } from './job-ids.ts';
import { newJob } from './job-rows.ts';
import { ENQUEUE_OPTIONS, parseEnqueueOptions } from './ordering/options.ts';
import { GRACE_MS, type JobIdentity, toRetired, toRetiredKey } from './retention.ts';
import type { JobRow } from './store/schema.ts';
import {
  type AnyRow,
  insert,
  NEXT_TICKET,
  type NewRow,
  READ_TIME,
  remove,
  type Statement,
  select,
} from './store/statements.ts';
import { BATCH_ROWS, inBatches, type SendOptions, type Tables } from './store/tables.ts';
import { encodePayload, ensureSamePayload, type StoredPayload } from './values.ts';

/** Until the job is stored, `due_at` is only an estimate if it has `delayMs`, and `ticket` is missing. */
export type NewJob = NewRow<JobRow> & JobIdentity & StoredPayload & { readonly delayMs?: number };
export type JobList = Iterable<JobEntry<unknown>>;
type Insert = Extract<Statement, { kind: 'insert' }>;
type Steps<T> = Generator<Statement, T, unknown>;

const KNOWN = ['key', 'id', 'payload_hash', 'enqueue_id', 'expires_at'] as const;
type Known = Pick<JobRow, (typeof KNOWN)[number]>;

interface Comparison {
  readonly missing: readonly NewJob[];
  readonly duplicates: JobIdentity[];
}

/** Databases limit how long a statement can be. */
const BATCH_PAYLOAD_LENGTH = 500_000;
const ROUNDS_MAX = 3;
const EXPECTED_LIST = 'Expected enqueueMany([{ payload, id }, …], options).';
const ENTRY_OPTIONS = { ...ENQUEUE_OPTIONS, payload: true } as const;

/**
 * Validates all jobs before any are stored, and generates missing IDs up front so that every retry
 * reuses them. `rows` leaves out duplicates, but `ids` doesn't. Throws `invalid-argument` for an
 * invalid job, or `idempotency-conflict` if the list repeats an ID with a different payload.
 */
export function prepareJobs(
  tables: Tables,
  { name, parent }: { readonly name: string; readonly parent?: JobId | undefined },
  jobs: JobList,
): { ids: string[]; rows: NewJob[] } {
  if (!(Symbol.iterator in Object(jobs))) throw invalidArgument(EXPECTED_LIST);
  const origin = parent
    ? {
        parent: tables.keyOfJob(parent.name, parent.id),
        parent_name: parent.name,
        parent_id: parent.id,
      }
    : {};
  const common = { enqueue_id: randomId(), due_at: tables.calendarNow(), ...origin };
  const rows = new Map<string, NewJob>();
  const ids: string[] = [];
  for (const job of jobs) {
    if (typeof job !== 'object' || job === null || Array.isArray(job))
      throw invalidArgument(EXPECTED_LIST);
    checkOptions(job, ENTRY_OPTIONS);
    const { id = generateJobId(common.due_at), payload } = job;
    ids.push(id);
    const row: NewJob = Object.assign(
      newJob(tables, { name, id }),
      common,
      encodePayload(payload, id),
      parseEnqueueOptions(tables, name, job),
    );
    const first = rows.get(id);
    if (first) ensureSamePayload(first, row);
    else rows.set(id, row);
  }
  return { ids, rows: [...rows.values()] };
}

/** Returns the stored jobs that already had one of the IDs. All the other jobs were new. */
export async function storeJobs(
  tables: Tables,
  rows: readonly NewJob[],
  limits: Limits,
): Promise<JobIdentity[]> {
  // For a list, read first, so that a duplicate ID with a different payload is caught before
  // anything is stored.
  const steps = insertJobs(tables, sortForAutocommit(rows), { readsFirst: rows.length > 1 });
  const sendInsert = createInserter(tables, limits);
  let hasStored = false;
  try {
    return await runSteps(steps, async (statement) => {
      if (statement.kind === 'insert') {
        const count = await sendInsert(statement);
        hasStored = true;
        return count;
      }
      // We report any job that a read finds as stored, so the read has to confirm that it's
      // durable.
      const sent = statement.kind === 'select' ? { ...statement, isConfirmed: true } : statement;
      return (await tables.run([sent], limits))[0];
    });
  } catch (error) {
    const isRejected = rows.length === 1 && HoldfastError.is(error, 'idempotency-conflict');
    throw hasStored && !isRejected ? withOutcome(error, 'unknown') : error;
  }
}

/**
 * Returns a function that sends one call's inserts. After a lost response or a partial count, we don't know which of the jobs
 * were stored. Inserting them again is only harmless while their rows would still be there.
 */
function createInserter(tables: Tables, limits: Limits): (statement: Insert) => Promise<number> {
  const { clock } = tables.host;
  const firstSentAtMs = new Map<string, number>();
  return (statement) =>
    tables.retry({ ...limits, lane: 'insert jobs' }, async (left) => {
      const rows = statement.rows as readonly (JobId & JobIdentity & AnyRow)[];
      const earlierMs = firstSentAtMs.get(rows[0]!.key);
      if (earlierMs !== undefined) await ensureNotGone(tables, { rows, earlierMs }, left);
      const sentAtMs = earlierMs ?? clock.now();
      let isUnsure = false;
      try {
        const [count] = await tables.send([statement as Statement<number>], left);
        isUnsure = count > 0 && count < rows.length;
        return count;
      } catch (error) {
        isUnsure = Object(error).outcome === 'unknown';
        throw error;
      } finally {
        if (isUnsure) for (const { key } of rows) firstSentAtMs.set(key, sentAtMs);
      }
    });
}

/** Throws if jobs that may have been inserted at `earlierMs` could have been pruned since, or if a newer job has taken one's ID. */
async function ensureNotGone(
  tables: Tables,
  { rows, earlierMs }: { rows: readonly (JobId & JobIdentity)[]; earlierMs: number },
  options: SendOptions,
): Promise<void> {
  const { clock, retentionMs } = tables.host;
  const where = { key: rows.map(toRetiredKey) };
  const [[retired]] = await tables.send([select('jobs', { columns: ['id'], where })], options);
  // The other half of the grace period is the margin for the insert that we're about to send.
  if (!retired && clock.now() < earlierMs + retentionMs + GRACE_MS / 2) return;
  const { name, id } = { ...rows[0]!, ...retired };
  const text = `The database didn't confirm that it stored the "${name}" job "${id}". By now, the job may have run and expired, so Holdfast didn't enqueue it again. Check before you try again, and consider a longer \`retention\`.`;
  throw new HoldfastError('not-found', text, { outcome: 'unknown' });
}

/**
 * Reads first, because inserting a duplicate may lock the existing row until the transaction
 * finishes.
 */
export function storeJobsWithin(
  tables: Tables,
  rows: readonly NewJob[],
  tx: unknown,
): JobIdentity[] | Promise<JobIdentity[]> {
  const store = tables.host.requireStore();
  const send = store.join(tx);
  const steps = insertJobs(tables, sortByKey(rows), { readsFirst: true });
  if (!store.isSynchronous) return runSteps(steps, send);
  let step = steps.next();
  while (!step.done) step = steps.next(send(step.value));
  return step.value;
}

/** Two transactions that insert in the same order can't deadlock. */
function sortByKey(rows: readonly NewJob[]): NewJob[] {
  return rows.toSorted((a, b) => (a.key < b.key ? -1 : 1));
}

/** The first jobs of a list may run before the rest are stored, so with ordering keys, the batches have to stay in order. */
function sortForAutocommit(rows: readonly NewJob[]): readonly NewJob[] {
  return rows.some((row) => row.ordering_hash) ? rows : sortByKey(rows);
}

async function runSteps<T>(steps: Steps<T>, send: (statement: Statement) => unknown): Promise<T> {
  let step = steps.next();
  while (!step.done) step = steps.next(await send(step.value));
  return step.value;
}

/** Returns the stored jobs that already had one of the IDs. */
function* insertJobs(
  tables: Tables,
  rows: readonly NewJob[],
  { readsFirst }: { readonly readsFirst: boolean },
): Steps<JobIdentity[]> {
  const { insertRowsMax = BATCH_ROWS } = tables.host.requireStore();
  const { missing, duplicates }: Comparison = readsFirst
    ? yield* compare(tables, rows)
    : { missing: rows, duplicates: [] };
  for (const batch of splitBySize(yield* stamp(tables, missing), insertRowsMax))
    duplicates.push(...(yield* insertBatch(tables, batch)));
  return duplicates;
}

/** If an insert reports fewer rows than expected, a read determines which ones this call stored. */
function* insertBatch(tables: Tables, batch: readonly NewJob[]): Steps<JobIdentity[]> {
  const { insertsOneByOne } = tables.host.requireStore();
  const duplicates: JobIdentity[] = [];
  let left = insertsOneByOne ? batch : sortByKey(batch);
  for (let round = 0; round < ROUNDS_MAX; round++) {
    if ((yield insert('jobs', left)) === left.length) return duplicates;
    const found = yield* compare(tables, left, { isNewest: true });
    duplicates.push(...found.duplicates);
    left = found.missing;
    if (left.length === 0) return duplicates;
  }
  const text = `Couldn't insert or read the job "${left[0]!.id}". Try again.`;
  throw new HoldfastError('conflict', text);
}

/** Adds the values that only the database can supply. Our estimate of its clock may be hours old, so a delay reads it again. */
function* stamp(tables: Tables, rows: readonly NewJob[]): Steps<readonly NewJob[]> {
  const ticket = rows.some((row) => row.ordering_hash) ? yield NEXT_TICKET : undefined;
  const databaseMs = rows.some((row) => row.delayMs) ? yield READ_TIME : undefined;
  if (ticket === undefined && databaseMs === undefined) return rows;
  return rows.map(({ delayMs, ...row }) => ({
    ...row,
    ...(row.ordering_hash && { ticket: ticket as number }),
    // The database's time was rounded down.
    ...(delayMs && { due_at: tables.toCalendar((databaseMs as number) + 1) + delayMs }),
  }));
}

/**
 * Compares jobs with the stored rows, and replaces any that had expired when the call started. The
 * rows that this call inserted are neither missing nor duplicates.
 */
function* compare(
  tables: Tables,
  rows: readonly NewJob[],
  { isNewest = false } = {},
): Steps<Comparison> {
  const missing: NewJob[] = [];
  const duplicates: JobIdentity[] = [];
  for (const batch of inBatches(rows)) {
    const where = { key: batch.map(({ key }) => key) };
    const found = (yield select('jobs', { columns: KNOWN, where, isNewest })) as Known[];
    const known = new Map(found.map((row) => [row.key, row]));
    const expired: Known[] = [];
    for (const row of batch) {
      const stored = known.get(row.key);
      if (stored?.enqueue_id === row.enqueue_id) continue;
      if (stored && !tables.hasExpired(stored, row.updated_at)) {
        ensureSamePayload(stored, row);
        duplicates.push(stored);
      } else {
        if (stored) expired.push(stored);
        missing.push(row);
      }
    }
    if (expired.length > 0) yield* retire(expired, { isNewest });
  }
  return { missing, duplicates };
}

/** Frees the IDs of expired jobs. Each one leaves a retired row behind first. */
function* retire(
  expired: readonly Known[],
  { isNewest }: { readonly isNewest: boolean },
): Steps<void> {
  const where = {
    key: expired.map(({ key }) => key),
    // A newer job that has taken one of these IDs in the meantime expires later.
    expires_at: { atMost: Math.max(...expired.map(({ expires_at }) => expires_at!)) },
  };
  const rows = (yield select('jobs', { where, isNewest })) as JobRow[];
  for (const row of rows) yield insert('jobs', [toRetired(row)]);
  yield remove('jobs', { where });
}

function* splitBySize(rows: readonly NewJob[], rowsMax: number): Generator<NewJob[]> {
  let batch: NewJob[] = [];
  let length = 0;
  for (const row of rows) {
    batch.push(row);
    length += row.payload?.length ?? 0;
    if (batch.length < rowsMax && length < BATCH_PAYLOAD_LENGTH) continue;
    yield batch;
    batch = [];
    length = 0;
  }
  if (batch.length > 0) yield batch;
}
