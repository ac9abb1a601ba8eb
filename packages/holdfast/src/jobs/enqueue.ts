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
import { type JobChange, newJob } from './job-rows.ts';
import { LARGE, toValueColumns } from './large-values.ts';
import { ENQUEUE_OPTIONS, parseEnqueueOptions } from './ordering/options.ts';
import { GRACE_MS, type JobIdentity, toRetired, toRetiredKey } from './retention.ts';
import { type JobRow, SMALL_JOB_COLUMNS } from './store/schema.ts';
import {
  type AnyRow,
  insert,
  NEXT_TICKET,
  type NewRow,
  READ_TIME,
  remove,
  type Statement,
  type Steps,
  select,
} from './store/statements.ts';
import { BATCH_ROWS, inBatches, type SendOptions, type Tables } from './store/tables.ts';
import { blockLateInserts, type Duplicates, findKeyHolders, isPlaceholder } from './unique-keys.ts';
import { encodePayload, ensureSamePayload, type StoredPayload } from './values.ts';

/** Until the job is stored, `due_at` is only an estimate if it has `delayMs`, and `ticket` is missing. */
export type NewJob = NewRow<JobRow> & JobIdentity & StoredPayload & { readonly delayMs?: number };
export type JobList = Iterable<JobEntry<unknown>>;
type Insert = Extract<Statement, { kind: 'insert' }>;

const KNOWN = [
  'key',
  'id',
  'payload_hash',
  'enqueue_id',
  'expires_at',
  'coalesced_into',
  'ordering_hash',
] as const;
type Known = Pick<JobRow, (typeof KNOWN)[number]>;

/** A job type's name, and the columns that its options set in each job. */
export interface JobType {
  readonly name: string;
  readonly stored: JobChange;
}

/** The state of one enqueue call. */
interface Insertion {
  readonly tables: Tables;
  readonly duplicates: Duplicates;
  readonly isInTransaction: boolean;
}

/** Databases limit how long a statement can be. */
const BATCH_PAYLOAD_LENGTH = 500_000;
/**
 * How many inserts may make no progress before we give up. Another job can block our insert with
 * the same unique key, and then finish before we read it. On a busy key, that may happen
 * repeatedly.
 */
const ROUNDS_MAX = 30;
const EXPECTED_LIST = 'Expected enqueueMany([{ payload, id }, …], options).';
const ENTRY_OPTIONS = { ...ENQUEUE_OPTIONS, payload: true } as const;

/**
 * Validates all jobs before any are stored, and generates missing IDs up front so that every retry
 * reuses them. `rows` leaves out duplicates, but `ids` doesn't. Throws `invalid-argument` for an
 * invalid job, or `idempotency-conflict` if the list repeats an ID with a different payload.
 */
export function prepareJobs(
  tables: Tables,
  { name, stored, parent }: JobType & { readonly parent?: JobId | undefined },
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
  const common = { enqueue_id: randomId(), due_at: tables.calendarNow(), ...stored, ...origin };
  const rows = new Map<string, NewJob>();
  const ids: string[] = [];
  for (const job of jobs) {
    if (typeof job !== 'object' || job === null || Array.isArray(job))
      throw invalidArgument(EXPECTED_LIST);
    checkOptions(job, ENTRY_OPTIONS);
    const { id = generateJobId(common.due_at), payload } = job;
    ids.push(id);
    const encoded = encodePayload(payload, id, tables.payloadBytesMax);
    const row: NewJob = Object.assign(newJob(tables, { name, id }), common, encoded, {
      ...toValueColumns('payload', encoded.payload),
      ...parseEnqueueOptions(tables, name, job),
    });
    const first = rows.get(id);
    if (first) ensureSamePayload(first, row);
    else rows.set(id, row);
  }
  return { ids, rows: [...rows.values()] };
}

export async function storeJobs(
  tables: Tables,
  rows: readonly NewJob[],
  limits: Limits,
): Promise<Duplicates> {
  const insertion = { tables, duplicates: new Map(), isInTransaction: false };
  const unanswered = new Set<string>();
  const sendInsert = createInserter(tables, limits, unanswered);
  let hasStored = false;
  try {
    await runSteps(insertJobs(insertion, rows), async (statement) => {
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
    const inFlight = rows.filter(({ key }) => unanswered.has(key));
    await blockLateInserts(tables, { rows: inFlight, duplicates: insertion.duplicates }, limits);
    return insertion.duplicates;
  } catch (error) {
    const isRejected = rows.length === 1 && HoldfastError.is(error, 'idempotency-conflict');
    throw hasStored && !isRejected ? withOutcome(error, 'unknown') : error;
  }
}

/**
 * Returns a function that sends one call's inserts. After a lost response or a partial count, we don't know which of the jobs
 * were stored. Inserting them again is only harmless while their rows would still be there. The function adds a row's key to
 * `unanswered` if the response to its insert is lost.
 */
function createInserter(
  tables: Tables,
  limits: Limits,
  unanswered: Set<string>,
): (statement: Insert) => Promise<number> {
  const { clock } = tables.host;
  const firstSentAtMs = new Map<string, number>();
  return (statement) => {
    const rows = statement.rows as readonly (JobId & JobIdentity & AnyRow)[];
    const isLarge = rows.some((row) => row.large_payload);
    return tables.retry({ ...limits, lane: 'insert jobs', isLarge }, async (left) => {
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
        if (isUnsure) for (const { key } of rows) unanswered.add(key);
        throw error;
      } finally {
        if (isUnsure) for (const { key } of rows) firstSentAtMs.set(key, sentAtMs);
      }
    });
  };
}

/**
 * An insert that we sent at `earlierMs` may have stored these jobs. This throws if it's no longer
 * safe to insert them again, because they could have been pruned since, or because a newer job has
 * reused one of their IDs.
 */
async function ensureNotGone(
  tables: Tables,
  { rows, earlierMs }: { rows: readonly (JobId & JobIdentity)[]; earlierMs: number },
  options: SendOptions,
): Promise<void> {
  const { clock, retentionMs } = tables.host;
  const where = { key: rows.map(toRetiredKey) };
  const [[retired]] = await tables.send([select('jobs', { columns: ['id'], where })], options);
  // An expired row is kept for a grace period. We only count on half of that period, to leave time
  // for the insert that we're about to send.
  if (!retired && clock.now() < earlierMs + retentionMs + GRACE_MS / 2) return;
  const { name, id } = { ...rows[0]!, ...retired };
  const text = `The database didn't confirm that it stored the "${name}" job "${id}". By now, the job may have run and expired, so Holdfast didn't enqueue it again. Check before you try again, and consider a longer \`retention\`.`;
  throw new HoldfastError('not-found', text, { outcome: 'unknown' });
}

export function storeJobsWithin(
  tables: Tables,
  rows: readonly NewJob[],
  tx: unknown,
): Duplicates | Promise<Duplicates> {
  const store = tables.host.requireStore();
  const send = store.join(tx);
  const duplicates: Duplicates = new Map();
  const steps = insertJobs({ tables, duplicates, isInTransaction: true }, rows);
  if (!store.isSynchronous) {
    // A confirmed read has to see what's committed right now. The transaction's snapshot may be
    // older, so we send those reads outside the transaction.
    const sendAnywhere = async (statement: Statement) =>
      statement.kind === 'select' && statement.isConfirmed
        ? (await tables.run([statement], { isCall: true }))[0]
        : await send(statement);
    return runSteps(steps, sendAnywhere).then(() => duplicates);
  }
  for (let step = steps.next(); !step.done;) step = steps.next(send(step.value));
  return duplicates;
}

/** Two transactions that insert in the same order can't deadlock. */
function sortByKey(rows: readonly NewJob[]): NewJob[] {
  return rows.toSorted((a, b) => ((a.unique_hash ?? a.key) < (b.unique_hash ?? b.key) ? -1 : 1));
}

async function runSteps(
  steps: Steps<void>,
  send: (statement: Statement) => unknown,
): Promise<void> {
  for (let step = steps.next(); !step.done;) step = steps.next(await send(step.value));
}

function* insertJobs(insertion: Insertion, rows: readonly NewJob[]): Steps<void> {
  const { tables, duplicates, isInTransaction } = insertion;
  const { insertRowsMax = BATCH_ROWS } = tables.host.requireStore();
  // Inserting a duplicate may lock the existing row or wait for it, and sending a large payload for nothing is wasteful. For a
  // list, the read also catches a duplicate ID with a different payload before anything is stored.
  const readsFirst =
    isInTransaction || rows.length > 1 || rows.some((row) => row.unique_hash ?? row.large_payload);
  const missing = readsFirst ? yield* compare(insertion, rows, 0) : rows;
  const { firsts, repeats } = splitRepeats(missing);
  // Without a transaction, the first jobs of a list may run before the rest are stored, so ordered jobs have to stay in order.
  const keepsOrder = !isInTransaction && rows.some((row) => row.ordering_hash);
  const stamped = yield* stamp(tables, keepsOrder ? firsts : sortByKey(firsts));
  for (const part of keepsOrder ? splitAfterUniqueJobs(stamped) : [stamped])
    for (const batch of splitBySize(part, insertRowsMax)) yield* insertBatch(insertion, batch);
  for (const [key, first] of repeats) duplicates.set(key, duplicates.get(first.key) ?? first);
}

/** If a list repeats a unique key, only its first job is stored. `repeats` maps the row keys of the others to that job. */
function splitRepeats(rows: readonly NewJob[]): { firsts: NewJob[]; repeats: Map<string, NewJob> } {
  const byHash = new Map<string, NewJob>();
  const repeats = new Map<string, NewJob>();
  for (const row of rows) {
    const first = byHash.get(row.unique_hash ?? row.key);
    if (first) repeats.set(row.key, first);
    else byHash.set(row.unique_hash ?? row.key, row);
  }
  return { firsts: [...byHash.values()], repeats };
}

/** If an insert reports fewer rows than expected, a read determines which ones this call stored. */
function* insertBatch(insertion: Insertion, batch: readonly NewJob[]): Steps<void> {
  const { insertsOneByOne } = insertion.tables.host.requireStore();
  let left = insertsOneByOne ? batch : sortByKey(batch);
  for (let round = 1, wasted = 0; wasted < ROUNDS_MAX; round++) {
    if ((yield insert('jobs', left)) === left.length) return;
    const missing = yield* compare(insertion, left, round);
    if (missing.length === 0) return;
    if (missing.length === left.length) wasted++;
    left = missing;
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
    // Add 1 ms because the database's time was rounded down, and the job must not run early.
    ...(delayMs && { due_at: tables.toCalendar((databaseMs as number) + 1) + delayMs }),
  }));
}

/**
 * Records which jobs are duplicates, and returns the ones that still have to be inserted. `inserts`
 * is how many times this call has already tried to insert them.
 */
function* compare(insertion: Insertion, rows: readonly NewJob[], inserts: number): Steps<NewJob[]> {
  const { tables, duplicates, isInTransaction } = insertion;
  const { abortsOnDuplicate, isSynchronous } = tables.host.requireStore();
  const isNewest = inserts > 0;
  const missing = yield* compareIds(insertion, rows, { isNewest });
  // Looking outside the transaction takes a second connection, so we only do it if an insert isn't safe or keeps failing.
  const looksOutside = isInTransaction && !isSynchronous && (abortsOnDuplicate || inserts > 1);
  const holders = yield* findKeyHolders(missing, { isNewest, looksOutside });
  for (const [key, holder] of holders) duplicates.set(key, holder);
  return missing.filter(({ key }) => !holders.has(key));
}

/**
 * Looks up each job's ID, records the duplicates, and returns the jobs that still have to be
 * inserted. A stored job that had already expired when the call started is retired, so that its ID
 * can be reused. Rows that this call inserted itself are ignored.
 */
function* compareIds(
  { tables, duplicates }: Insertion,
  rows: readonly NewJob[],
  { isNewest }: { readonly isNewest: boolean },
): Steps<NewJob[]> {
  const missing: NewJob[] = [];
  for (const batch of inBatches(rows)) {
    const where = { key: batch.map(({ key }) => key) };
    const found = (yield select('jobs', { columns: KNOWN, where, isNewest })) as Known[];
    const known = new Map(found.map((row) => [row.key, row]));
    const expired: Known[] = [];
    for (const row of batch) {
      const stored = known.get(row.key);
      if (stored?.enqueue_id === row.enqueue_id) continue;
      if (stored && isPlaceholder(stored)) {
        yield remove('jobs', { where: { key: stored.key, enqueue_id: stored.enqueue_id } });
        missing.push(row);
      } else if (stored && !tables.hasExpired(stored, row.updated_at)) {
        ensureSamePayload(stored, row);
        duplicates.set(row.key, stored);
      } else {
        if (stored) expired.push(stored);
        missing.push(row);
      }
    }
    if (expired.length > 0) yield* retire(expired, { isNewest });
  }
  return missing;
}

/**
 * Deletes expired jobs so that their IDs can be reused. Before that, it saves each job's outcome in
 * a `retired` row, for any callers that are still waiting for it.
 */
function* retire(
  expired: readonly Known[],
  { isNewest }: { readonly isNewest: boolean },
): Steps<void> {
  const where = {
    key: expired.map(({ key }) => key),
    // A newer job may have taken one of these IDs in the meantime. It would expire later, so this
    // condition leaves it alone.
    expires_at: { atMost: Math.max(...expired.map(({ expires_at }) => expires_at!)) },
  };
  const rows = (yield select('jobs', { columns: SMALL_JOB_COLUMNS, where, isNewest })) as JobRow[];
  for (const row of rows) {
    const own = { key: row.key, enqueue_id: row.enqueue_id };
    const read = select('jobs', { columns: ['large_result'], where: own, isNewest });
    const [large] = row.result === LARGE ? ((yield read) as JobChange[]) : [];
    yield insert('jobs', [toRetired({ ...row, ...large })]);
  }
  yield remove('jobs', { where });
}

/**
 * A job with a unique key may need a second insert, if another job blocks the first one and then
 * finishes. Later jobs with the same ordering key could run in the meantime, so this puts them in a
 * separate part of the list.
 */
function* splitAfterUniqueJobs(rows: readonly NewJob[]): Generator<NewJob[]> {
  let part: NewJob[] = [];
  const orderingHashes = new Set<NewJob['ordering_hash']>();
  for (const row of rows) {
    if (orderingHashes.has(row.ordering_hash)) {
      yield part;
      part = [];
      orderingHashes.clear();
    }
    part.push(row);
    if (row.unique_hash && row.ordering_hash) orderingHashes.add(row.ordering_hash);
  }
  yield part;
}

function* splitBySize(rows: readonly NewJob[], rowsMax: number): Generator<NewJob[]> {
  let batch: NewJob[] = [];
  let length = 0;
  for (const row of rows) {
    const rowLength = (row.large_payload ?? row.payload)?.length ?? 0;
    if (
      batch.length === rowsMax ||
      (batch.length > 0 && length + rowLength > BATCH_PAYLOAD_LENGTH)
    ) {
      yield batch;
      batch = [];
      length = 0;
    }
    batch.push(row);
    length += rowLength;
  }
  if (batch.length > 0) yield batch;
}
