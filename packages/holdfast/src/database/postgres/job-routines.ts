/**
 * The fast path for the most frequent job statements. The routines in `sql/001f-jobs.sql` run them with cached plans, and can write
 * many callers' rows at once. Any statement that they can't express goes through the generic path in `job-statements.ts`.
 */
import { isDeepStrictEqual } from 'node:util';
import { COLUMNS, type Table } from '../../jobs/store/schema.ts';
import type { Statement, Value, Where } from '../../jobs/store/statements.ts';
import { TAKEN_COLUMNS } from '../../jobs/worker/endings.ts';
import { literal } from './literal.ts';

/** Inserts or updates a single row, in a way that `write_rows` supports. */
export type RowWrite = Extract<Statement, { kind: 'insert' | 'update' }>;

/** The columns that a routine can compare, set to a value, and set to null. `fence_job` takes its arguments in this order. */
const UPDATABLE: Partial<Record<Table, Record<'where' | 'set' | 'clear', readonly string[]>>> = {
  jobs: {
    where: ['key', 'state', 'attempt_id', 'commits'],
    set: [
      ...['state', 'commits', 'commit_id', 'failures', 'crashes', 'checkpoint'],
      ...['recent_checkpoints', 'result', 'updated_at', 'stalls_at', 'expires_at', 'check_at'],
      'progress',
    ],
    clear: [
      ...['payload', 'checkpoint', 'recent_checkpoints', 'result', 'error', 'error_detail'],
      ...['expires_at', 'check_id', 'large_payload', 'unique_hash'],
    ],
  },
  effects: {
    where: ['key', 'version'],
    set: [
      ...['state', 'version', 'response', 'responded_by', 'response_hash', 'result'],
      ...['updated_at', 'expires_at'],
    ],
    clear: ['payload', 'response', 'result', 'error_detail', 'expires_at'],
  },
};
/** The only statement that `take_jobs` can run. The column names are sorted. */
const TAKE = {
  table: 'jobs',
  where: ['due_at', 'name', 'namespace', 'scheduled_at', 'state'],
  orderBy: ['due_at', 'id'],
  set: ['attempt_id', 'holder', 'started_at', 'state', 'updated_at', 'worker'],
  setIfNull: ['erases_payload', 'has_failure_handler', 'stalls_at'],
  setSome: { whereNull: 'failure_handler', set: ['at_most_once'] },
  increment: 'attempts',
  returning: TAKEN_COLUMNS,
};
/** As in `literal`, only plain ASCII reaches the SQL text. In JSON, all other characters are inside strings, so they can be escaped. */
const UNSAFE = /[^\w ./:@",{}[\]\\+-]/g;

export function isRowWrite(statement: Statement): statement is RowWrite {
  if (statement.kind === 'insert') {
    const { table, rows } = statement;
    // Exclude large values, which would slow down the other callers in the same group commit.
    return (
      rows.length === 1 && table in UPDATABLE && !rows[0]!.large_payload && !rows[0]!.large_result
    );
  }
  if (statement.kind !== 'update') return false;
  const { table, where, set, limit, increment, setIfNull, setSome, returning } = statement;
  const columns = UPDATABLE[table];
  if (!columns || !where.key || limit || increment || setIfNull || setSome || returning)
    return false;
  // The routines only compare plain values. Testing for `object` rules out lists, ranges, and null.
  const canCompare = (name: string) =>
    columns.where.includes(name) && typeof where[name] !== 'object';
  const canSet = (name: string) =>
    columns[(set[name] ?? null) === null ? 'clear' : 'set'].includes(name);
  return Object.keys(where).every(canCompare) && Object.keys(set).every(canSet);
}

export function keyOf(write: RowWrite): string {
  return (write.kind === 'insert' ? write.rows[0]!.key : write.where.key) as string;
}

/** Returns the argument for `write_rows`. The writes must have the same kind and table, and different keys. */
export function writeRowsJson(writes: readonly RowWrite[]): string {
  const { kind, table } = writes[0]!;
  const rows = writes.map((write) => {
    if (write.kind === 'insert') return toFields(table, write.rows[0]!);
    const { key, ...expected } = write.where;
    return Object.assign(toFields(table, write.set), { expected, cleared: listNull(write.set) });
  });
  const keys = writes.map(keyOf);
  const given =
    kind === 'insert' ? rows : Object.fromEntries(keys.map((key, at) => [key, rows[at]]));
  return toSafeJson({ action: `${kind} ${table}`, keys: `{${keys}}`, given });
}

/** Returns the argument for `take_jobs` if the statement is a worker's usual fetch, and `undefined` for any other. */
export function takeJobsJson(statement: Statement, bytesMax: number): string | undefined {
  if (!isTake(statement)) return undefined;
  const { where, set, setIfNull, setSome, limit } = statement;
  const { atMost } = where.due_at as { atMost: number };
  return toSafeJson({
    action: 'take jobs',
    where: toFields('jobs', { ...where, due_at: atMost }),
    set: toFields('jobs', { ...set, ...setIfNull, ...setSome?.set }),
    limit,
    bytesMax,
  });
}

/**
 * The statements that open a job's transaction or a `withIdempotencyKey` call can be replaced by a
 * single SQL function call. This returns that call, or `undefined` for any other statements.
 */
export function openingSql(opening: readonly Statement[], idleMs: number): string | undefined {
  const [first, write, ...others] = opening;
  if (first?.kind !== 'hold' || others.length > 0) return undefined;
  const hold = [literal(first.tag), idleMs];
  if (write?.kind === 'insert' && write.table === 'idempotency_keys' && write.rows.length === 1) {
    const row = toArguments(
      'idempotency_keys',
      write.rows[0]!,
      Object.keys(COLUMNS.idempotency_keys),
    );
    return `holdfast_guard.insert_idempotency_key(${hold},${row})`;
  }
  if (write?.kind !== 'update' || write.table !== 'jobs' || !isRowWrite(write)) return undefined;
  const { where, set } = UPDATABLE.jobs!;
  if (!where.every((column) => column in write.where)) return undefined;
  const fence = [toArguments('jobs', write.where, where), toArguments('jobs', write.set, set)];
  return `holdfast_guard.fence_job(${hold},${fence},'{${listNull(write.set)}}')`;
}

function isTake(statement: Statement): statement is Extract<Statement, { kind: 'update' }> {
  if (statement.kind !== 'update' || !statement.limit) return false;
  const { table, where, orderBy, set, setIfNull = {}, setSome, increment, returning } = statement;
  const columns = (row: object) => Object.keys(row).sort();
  const changes = {
    set: columns(set),
    setIfNull: columns(setIfNull),
    setSome: setSome && { ...setSome, set: columns(setSome.set) },
    increment,
  };
  return isDeepStrictEqual({ table, where: columns(where), orderBy, ...changes, returning }, TAKE);
}

function toSafeJson(request: object): string {
  return JSON.stringify(request).replace(
    UNSAFE,
    (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

function toArguments(table: Table, row: Where, columns: readonly string[]): string[] {
  const fields = toFields(table, row);
  return columns.map((column) => literal(fields[column]));
}

/** Leaves out the null columns, and formats the times. */
function toFields(table: Table, row: Where): Record<string, NonNullable<Value>> {
  const types: Readonly<Record<string, string>> = COLUMNS[table];
  const fields: Record<string, NonNullable<Value>> = {};
  for (const column in row) {
    const value = (row[column] ?? null) as Value;
    if (value === null) continue;
    fields[column] = types[column] === 'time' ? formatTime(value as number) : value;
  }
  return fields;
}

let lastTime = { ms: NaN, text: '' };

/** Formatting a date is slow, and most of the times in a row are the same. */
function formatTime(ms: number): string {
  if (ms !== lastTime.ms) lastTime = { ms, text: new Date(ms).toISOString() };
  return lastTime.text;
}

function listNull(set: Where): string[] {
  return Object.keys(set).filter((column) => (set[column] ?? null) === null);
}
