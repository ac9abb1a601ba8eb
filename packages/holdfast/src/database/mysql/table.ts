/**
 * Creates the guard's tables, checks that the application's tables support transactions, and builds
 * the statements for high-water marks.
 */

import { databaseError } from '../../backend/mysql/errors.ts';
import type { Query } from '../../backend/mysql/sql.ts';
import { literal, select } from '../../backend/mysql/sql.ts';
import { CREATE_LOCKS } from '../../backend/mysql/table.ts';
import { HoldfastError } from '../../model/errors.ts';
import { BACKEND_ID, FLOOR } from '../adapter/marks.ts';
import { TABLES, tableName } from '../tables/layout.ts';
import { createTableSql } from './job-tables.ts';
import { COMMIT } from './sql.ts';

const CREATE = `create table if not exists holdfast_marks (name varchar(64) primary key, mark longtext, previous_mark longtext, holder text, version bigint not null default 0) engine = InnoDB character set utf8mb4 collate utf8mb4_bin`;
/** Without `force index`, the server would scan a small table and wait for other locks' rows. */
const TABLE = 'holdfast_marks force index (primary)';
const INSERT = 'insert into holdfast_marks (name, mark, holder)';
/** The `on duplicate key update` assignments that record a new holder in an existing row. */
export const TAKE_OVER = 'holder = values(holder), version = version + 1';
export const LEAVE_AS_IT_IS = 'name = name';

export interface Row {
  readonly key: string;
  readonly mark?: string | undefined;
  /** Identifies the last transaction that locked the row for a grant. See `eviction.ts`. */
  readonly holder?: string | undefined;
  /**
   * Starts at 0 and increases with every update. Because each update changes the row, row counts
   * are the same with and without `FOUND_ROWS`.
   */
  readonly version?: string | undefined;
}

/**
 * Creates any missing tables. Throws `unsupported` if an unlisted table doesn't use InnoDB, and
 * `permission-denied` if the user lacks privileges.
 */
export async function prepareTables(query: Query, unprotected: readonly string[]): Promise<void> {
  const tables = await select(query, {
    columns: { name: 'table_name', kind: 'engine' },
    from: 'information_schema.tables where table_schema = database() and engine is not null',
  });
  const unsafe = tables.filter(
    ({ name, kind }) => kind !== 'InnoDB' && !unprotected.includes(name!),
  );
  if (unsafe.length > 0) {
    const remedy = unsafe.map(({ name }) => `alter table \`${name}\` engine = InnoDB`).join('; ');
    throw new HoldfastError(
      'unsupported',
      `Holdfast can only roll back writes to InnoDB tables. To convert the others, run: ${remedy}. If your callbacks never write to a table, you can list it in \`unprotectedTables\` instead.`,
    );
  }
  await createTables(
    query,
    tables.map(({ name }) => name!),
  );
  await createSharedRows(query);
}

/**
 * Skips existing tables, because even `create table if not exists` requires the create privilege.
 */
async function createTables(query: Query, present: readonly string[]): Promise<void> {
  const missing = TABLES.filter((table) => !present.includes(tableName(table))).map(createTableSql);
  if (!present.includes('holdfast_locks')) missing.unshift(CREATE_LOCKS);
  if (!present.includes('holdfast_marks')) missing.unshift(CREATE);
  try {
    for (const text of missing) await query(text);
  } catch (error) {
    throw databaseError(
      error,
      `Holdfast couldn't create its tables. To create them yourself, run "${missing.join('; ')}". Cause`,
    );
  }
}

/**
 * Creates these rows up front because the application's transactions read them with a lock, and
 * InnoDB would take a gap lock for a missing row.
 */
async function createSharedRows(query: Query): Promise<void> {
  const shared = [{ key: BACKEND_ID }, { key: FLOOR }];
  const present = await readRows(query, shared);
  const missing = shared.filter(({ key }) => !present.has(key));
  if (missing.length > 0) await query(insertSql(missing, LEAVE_AS_IT_IS));
  await query(COMMIT);
}

export async function readRows(
  query: Query,
  rows: readonly Row[],
  lock = '',
): Promise<Map<string, Row>> {
  const columns = { key: 'name', mark: 'mark', holder: 'holder', version: 'version' };
  const found = await select(query, { columns, from: `${TABLE} ${whereSql(rows)}`, lock });
  return new Map(found.map((row) => [row.key!, row as Row]));
}

export async function listMarks(
  query: Query,
  after: string,
  limit: number,
): Promise<{ key: string; mark: string }[]> {
  const from = `holdfast_marks where name > ${literal(after)} and mark is not null order by name`;
  const rows = await select(query, { columns: { key: 'name', mark: 'mark' }, from, limit });
  return rows as { key: string; mark: string }[];
}

export function insertSql(rows: readonly Row[], onDuplicate: string): string {
  return `${INSERT} values ${rows.map((row) => `(${valuesSql(row)})`)} on duplicate key update ${onDuplicate}`;
}

export function insertIfSql(row: Row, condition: string): string {
  return `${INSERT} select ${valuesSql(row)} from dual where ${condition} on duplicate key update ${TAKE_OVER}`;
}

export function updateSql(rows: readonly Row[], column: 'mark' | 'holder'): string {
  return `update ${TABLE} ${setSql(rows, column)} ${whereSql(rows)}`;
}

/** Builds an update of the `holder` column that fails immediately if a row is locked. */
export function tryUpdateSql(rows: readonly Row[], isMariaDb: boolean): string {
  if (isMariaDb)
    return `set statement innodb_lock_wait_timeout = 0 for ${updateSql(rows, 'holder')}`;
  // MySQL only supports `nowait` on a select. The limit keeps the select from being merged into the
  // update, and the second column prevents an index scan.
  const locked = `select name as id, version as seen from ${TABLE} ${whereSql(rows)} limit ${rows.length} for update nowait`;
  return `update /*+ set_var(sql_safe_updates = 0) */ (${locked}) as found straight_join ${TABLE} on name = id and version = seen ${setSql(rows, 'holder')}`;
}

/**
 * Builds a statement that inserts or updates one row if `condition` is true, and fails immediately if the row is locked. An
 * update moves the old mark to `previous_mark`, because MySQL can't return it from the same statement.
 */
export function trySwapSql(row: Row, condition: string, isMariaDb: boolean): string {
  const swap = `on duplicate key update previous_mark = mark, mark = values(mark), ${TAKE_OVER}`;
  const insert = `${INSERT} select ${valuesSql(row)}`;
  if (isMariaDb)
    return `set statement innodb_lock_wait_timeout = 0 for ${insert} from dual where ${condition} ${swap}`;
  const locked = `select count(*) as found from ${TABLE} ${whereSql([row])} for update nowait`;
  return `${insert} from (${locked}) as locked where found >= 0 and ${condition} ${swap}`;
}

/** Reads the mark that `trySwapSql` replaced in this transaction. */
export async function readPreviousMark(query: Query, row: Row): Promise<string | undefined> {
  const from = `${TABLE} ${whereSql([row])}`;
  return (await select(query, { columns: { mark: 'previous_mark' }, from }))[0]?.mark;
}

/** Uses the multi-table form of `delete`, because it's the only one that accepts an index hint. */
export function deleteSql(rows: readonly Row[]): string {
  return `delete holdfast_marks from ${TABLE} ${whereSql(rows)}`;
}

function valuesSql({ key, mark, holder }: Row): string {
  return [key, mark, holder].map(literal).join();
}

function setSql(rows: readonly Row[], column: 'mark' | 'holder'): string {
  const cases = rows.map((row) => `when ${literal(row.key)} then ${literal(row[column])}`);
  return `set ${column} = case name ${cases.join(' ')} end, version = version + 1`;
}

/** MariaDB would turn a long `in (…)` into a join, which may scan the table. */
function whereSql(rows: readonly Row[]): string {
  return `where ${rows.map(({ key }) => `name = ${literal(key)}`).join(' or ')}`;
}
