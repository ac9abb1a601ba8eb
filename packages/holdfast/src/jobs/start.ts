/** Stores new jobs. The steps are a generator, because they must also run within the synchronous transactions of SQLite. */
import { randomId } from '../base/node/system.ts';
import { HoldfastError, invalidArgument, withOutcome } from '../model/errors.ts';
import type { JobId } from '../model/work.ts';
import type { Limits } from './host.ts';
import { newJob } from './job-rows.ts';
import type { JobRow } from './store/schema.ts';
import { insert, type NewRow, remove, type Statement, select } from './store/statements.ts';
import { BATCH_ROWS, inBatches, type Tables } from './store/tables.ts';
import { encodeInput, ensureSameInput, type StoredInput } from './values.ts';

export type NewJob = NewRow<JobRow> & StoredInput;
type Steps<T> = Generator<Statement, T, unknown>;

const KNOWN = ['key', 'id', 'input_hash', 'start_id', 'expires_at'] as const;
type Known = Pick<JobRow, (typeof KNOWN)[number]>;

/** A database limits the length of a statement. */
const BATCH_INPUT_LENGTH = 500_000;
const ROUNDS_MAX = 3;
const EXPECTED_LIST = 'startMany: expected a list of [id, input]';

/** Checks all jobs before any is stored. Errors: `invalid-argument`, `input-differs`. */
export function prepareJobs(
  tables: Tables,
  { name, parent }: { readonly name: string; readonly parent?: JobId | undefined },
  jobs: Iterable<readonly [string, unknown]>,
): NewJob[] {
  if (!(Symbol.iterator in Object(jobs))) throw invalidArgument(EXPECTED_LIST);
  const origin = parent
    ? {
        parent: tables.keyOfJob(parent.name, parent.id),
        parent_name: parent.name,
        parent_id: parent.id,
      }
    : {};
  const common = { start_id: randomId(), due_at: tables.calendarNow(), ...origin };
  const rows = new Map<string, NewJob>();
  for (const job of jobs) {
    if (!Array.isArray(job)) throw invalidArgument(EXPECTED_LIST);
    const [id, input] = job;
    const row = { ...newJob(tables, { name, id }), ...common, ...encodeInput(input, id) };
    ensureSameInput(rows.get(id) ?? row, row);
    rows.set(id, row);
  }
  // Two transactions that insert in the same order cannot deadlock.
  return [...rows.values()].sort((a, b) => (a.key < b.key ? -1 : 1));
}

/** Returns how many jobs were new. */
export async function storeJobs(
  tables: Tables,
  rows: readonly NewJob[],
  limits: Limits,
): Promise<number> {
  // If one of several jobs is known with another input, the read finds that before any of them is stored.
  const steps = insertJobs(tables, rows, { readsFirst: rows.length > 1 });
  let hasStored = false;
  try {
    return await runSteps(steps, async (statement) => {
      const [result] = await tables.run([statement], limits);
      hasStored ||= statement.kind === 'insert';
      return result;
    });
  } catch (error) {
    const isRefused = rows.length === 1 && HoldfastError.is(error, 'input-differs');
    throw hasStored && !isRefused ? withOutcome(error, 'unknown') : error;
  }
}

/** Reads first, because an insert that meets a known row may lock it until the transaction ends. */
export function storeJobsWithin(
  tables: Tables,
  rows: readonly NewJob[],
  tx: unknown,
): number | Promise<number> {
  const store = tables.host.requireStore();
  const send = store.join(tx);
  const steps = insertJobs(tables, rows, { readsFirst: true });
  if (!store.isSynchronous) return runSteps(steps, send);
  let step = steps.next();
  while (!step.done) step = steps.next(send(step.value));
  return step.value;
}

async function runSteps<T>(steps: Steps<T>, send: (statement: Statement) => unknown): Promise<T> {
  let step = steps.next();
  while (!step.done) step = steps.next(await send(step.value));
  return step.value;
}

/** Returns how many jobs were new. If an insert counts too few rows, a read tells which of them this call has stored. */
function* insertJobs(
  tables: Tables,
  rows: readonly NewJob[],
  { readsFirst }: { readonly readsFirst: boolean },
): Steps<number> {
  const { insertRowsMax = BATCH_ROWS } = tables.host.requireStore();
  let left = readsFirst ? (yield* compare(tables, rows)).missing : rows;
  let started = 0;
  for (let round = 0; left.length > 0; round++) {
    if (round === ROUNDS_MAX)
      throw new HoldfastError(
        'conflict',
        `the job "${left[0]!.id}" can be neither inserted nor read: try again`,
      );
    const unsure: NewJob[] = [];
    for (const batch of splitBySize(left, insertRowsMax)) {
      const count = yield insert('jobs', batch);
      if (count === batch.length) started += batch.length;
      else unsure.push(...batch);
    }
    const { missing, own } = yield* compare(tables, unsure, { isNewest: true });
    left = missing;
    started += own;
  }
  return started;
}

/** Compares jobs with the stored ones, and removes those that have expired. `own` counts the rows that this call has inserted. */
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
    if (expired.length > 0)
      yield remove('jobs', { where: { key: expired, expires_at: { atMost: tables.now() } } });
    for (const row of batch) {
      const stored = known.get(row.key);
      if (stored?.start_id === row.start_id) own++;
      else if (!stored || expired.includes(row.key)) missing.push(row);
      else ensureSameInput(stored, row);
    }
  }
  return { missing, own };
}

function* splitBySize(rows: readonly NewJob[], rowsMax: number): Generator<NewJob[]> {
  let batch: NewJob[] = [];
  let length = 0;
  for (const row of rows) {
    batch.push(row);
    length += row.input?.length ?? 0;
    if (batch.length < rowsMax && length < BATCH_INPUT_LENGTH) continue;
    yield batch;
    batch = [];
    length = 0;
  }
  if (batch.length > 0) yield batch;
}
