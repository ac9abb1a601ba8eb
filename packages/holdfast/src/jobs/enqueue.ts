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
import type { JobRow } from './store/schema.ts';
import {
  insert,
  NEXT_TICKET,
  type NewRow,
  READ_TIME,
  remove,
  type Statement,
  select,
} from './store/statements.ts';
import { BATCH_ROWS, inBatches, type Tables } from './store/tables.ts';
import { encodePayload, ensureSamePayload, type StoredPayload } from './values.ts';

/** Until the job is stored, `due_at` is only an estimate if it has `delayMs`, and `ticket` is missing. */
export type NewJob = NewRow<JobRow> & StoredPayload & { readonly delayMs?: number };
export type JobList = Iterable<JobEntry<unknown>>;
type Steps<T> = Generator<Statement, T, unknown>;

const KNOWN = ['key', 'id', 'payload_hash', 'enqueue_id', 'expires_at', 'check_at'] as const;
type Known = Pick<JobRow, (typeof KNOWN)[number]>;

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

/** Returns how many jobs were new. */
export async function storeJobs(
  tables: Tables,
  rows: readonly NewJob[],
  limits: Limits,
): Promise<number> {
  // For a list, read first, so that a duplicate ID with a different payload is caught before
  // anything is stored.
  const steps = insertJobs(tables, sortForAutocommit(rows), { readsFirst: rows.length > 1 });
  let hasStored = false;
  try {
    return await runSteps(steps, async (statement) => {
      // We report any job that a read finds as stored, so the read has to confirm that it's
      // durable.
      const sent = statement.kind === 'select' ? { ...statement, isConfirmed: true } : statement;
      const [result] = await tables.run([sent], limits);
      hasStored ||= statement.kind === 'insert';
      return result;
    });
  } catch (error) {
    const isRejected = rows.length === 1 && HoldfastError.is(error, 'idempotency-conflict');
    throw hasStored && !isRejected ? withOutcome(error, 'unknown') : error;
  }
}

/**
 * Reads first, because inserting a duplicate may lock the existing row until the transaction
 * finishes.
 */
export function storeJobsWithin(
  tables: Tables,
  rows: readonly NewJob[],
  tx: unknown,
): number | Promise<number> {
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

/**
 * Returns how many jobs were new. If an insert reports fewer rows than expected, a read determines
 * which ones this call stored.
 */
function* insertJobs(
  tables: Tables,
  rows: readonly NewJob[],
  { readsFirst }: { readonly readsFirst: boolean },
): Steps<number> {
  const { insertRowsMax = BATCH_ROWS, insertsOneByOne } = tables.host.requireStore();
  let left = yield* stamp(tables, readsFirst ? (yield* compare(tables, rows)).missing : rows);
  let created = 0;
  for (let round = 0; left.length > 0; round++) {
    if (round === ROUNDS_MAX)
      throw new HoldfastError(
        'conflict',
        `Couldn't insert or read the job "${left[0]!.id}". Try again.`,
      );
    const unsure: NewJob[] = [];
    for (const batch of splitBySize(left, insertRowsMax)) {
      const count = yield insert('jobs', insertsOneByOne ? batch : sortByKey(batch));
      if (count === batch.length) created += batch.length;
      else unsure.push(...batch);
    }
    const { missing, own } = yield* compare(tables, unsure, { isNewest: true });
    left = missing;
    created += own;
  }
  return created;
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
 * Compares jobs with the stored rows, and deletes any rows that have expired. `own` counts the rows
 * that this call inserted.
 */
function* compare(
  tables: Tables,
  rows: readonly NewJob[],
  { isNewest = false } = {},
): Steps<{ missing: NewJob[]; own: number }> {
  const missing: NewJob[] = [];
  let own = 0;
  for (const batch of inBatches(rows)) {
    const where = { key: batch.map(({ key }) => key) };
    const found = (yield select('jobs', { columns: KNOWN, where, isNewest })) as Known[];
    const known = new Map(found.map((row) => [row.key, row]));
    const expired = found.filter((row) => tables.hasExpired(row)).map(({ key }) => key);
    const stillExpired = { key: expired, expires_at: { atMost: tables.now() }, check_at: null };
    if (expired.length > 0) yield remove('jobs', { where: stillExpired });
    for (const row of batch) {
      const stored = known.get(row.key);
      if (stored?.enqueue_id === row.enqueue_id) own++;
      else if (!stored || expired.includes(row.key)) missing.push(row);
      else ensureSamePayload(stored, row);
    }
  }
  return { missing, own };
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
