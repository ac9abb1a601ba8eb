/**
 * Translates job statements for MySQL. InnoDB locks every row that a write scans, so writes always
 * select their rows by primary key.
 */

import { findErrorNumber } from '../../backend/mysql/errors.ts';
import type { Query } from '../../backend/mysql/sql.ts';
import { literalIn, select, selectValue } from '../../backend/mysql/sql.ts';
import type { Table } from '../../jobs/store/schema.ts';
import type { AnyRow, Statement, Where } from '../../jobs/store/statements.ts';
import { HoldfastError } from '../../model/errors.ts';
import { changeCandidates } from '../tables/candidates.ts';
import { chooseIndex, tableName } from '../tables/layout.ts';
import { type SqlSyntax, TableSql } from '../tables/sql.ts';
import { parseRow, parseTime, timeLiteral } from '../tables/sql-values.ts';
import { killSql } from './eviction.ts';
import { lockNameSql } from './sql.ts';
import type { Transaction } from './transaction.ts';

type Of<Kind> = Extract<Statement, { kind: Kind }>;

export interface Place {
  readonly query: Query;
  /** The guard's open transaction, which `hold` statements need. */
  readonly transaction?: Transaction;
  /**
   * True inside the application's own transaction, which can have any isolation level. Everything
   * else runs at `read committed`.
   */
  readonly isAdopted?: boolean;
}

export const ROW_WAIT_SECONDS = 1;
const NO_SUCH_CONNECTION = 1094;
const KILL_DENIED = 1095;
/**
 * Tickets come from the server's clock. With `auto_increment`, an insert that waits for an open
 * transaction would block unrelated inserts too.
 */
const TICKET = `timestampdiff(microsecond, '1970-01-01', utc_timestamp(6))`;
const SYNTAX: SqlSyntax = {
  quote: (column) => `\`${column}\``,
  literal(value, type) {
    if (type === 'time') return timeLiteral(value as number);
    if (typeof value !== 'string') return `${Number(value)}`;
    if (type === 'text') return literalIn('utf8mb4', value);
    return literalIn(type === 'key' || type === 'word' ? 'ascii' : 'binary', value);
  },
  scansForRowValues: true,
};

export async function runStatement(place: Place, statement: Statement): Promise<unknown> {
  const { query } = place;
  switch (statement.kind) {
    case 'time':
      return parseTime(await selectValue(query, 'utc_timestamp(3)'));
    case 'ticket':
      return Number(await selectValue(query, TICKET));
    case 'notify':
      return undefined;
    case 'name':
      return await readName(query);
    case 'hold':
      return await hold(place.transaction!, statement.tag);
    case 'evict':
      return await evict(query, statement.tag);
    case 'select':
      return await selectRows(place, statement);
    case 'union':
      return await selectUnion(query, statement);
    case 'count':
      return await countRows(query, statement);
    case 'insert':
      return await insertRows(place, statement);
    case 'put':
      return await query(putSql(statement));
    case 'update':
    case 'delete':
      return await changeRows(query, statement);
  }
}

async function readName(query: Query): Promise<string> {
  const [row] = await select(query, {
    columns: { name: 'database()', host: '@@hostname', port: '@@port' },
  });
  return `MySQL database "${row!.name}" at ${row!.host}:${row!.port}`;
}

/**
 * Takes the named lock for a tag. If its holder is paused, the server disconnects it after the idle
 * timeout.
 */
async function hold(transaction: Transaction, tag: string): Promise<void> {
  const lock = transaction.getLockSql(lockNameSql(tag), ROW_WAIT_SECONDS);
  if ((await selectValue(transaction.query, lock)) !== '1')
    throw new HoldfastError('conflict', 'Another transaction is working on the same row.');
}

async function evict(query: Query, tag: string): Promise<boolean> {
  try {
    await query(killSql(lockNameSql(tag)));
  } catch (error) {
    if (findErrorNumber(error) === KILL_DENIED) return false;
    if (findErrorNumber(error) !== NO_SUCH_CONNECTION) throw error;
  }
  return true;
}

async function selectRows(
  { query, isAdopted }: Place,
  { limit, ...statement }: Of<'select'>,
): Promise<AnyRow[]> {
  const sql = new TableSql(SYNTAX, statement.table);
  const rows = await select(query, {
    columns: toExpressions(statement.columns ?? Object.keys(sql.types)),
    from: `${sourceSql(statement)} ${sql.filter(statement)}`,
    limit,
    lock: isAdopted && statement.isNewest ? 'lock in share mode' : '',
  });
  return rows.map((row) => parseRow(row, sql.types));
}

async function selectUnion(query: Query, statement: Of<'union'>): Promise<AnyRow[]> {
  const { table, columns } = statement;
  const sql = new TableSql(SYNTAX, table);
  const rows = await select(query, {
    columns: toExpressions(columns),
    from: `(${sql.union(statement, ({ where }) => sourceSql({ table, where }))}) as parts`,
  });
  return rows.map((row) => parseRow(row, sql.types));
}

async function countRows(query: Query, statement: Of<'count'>): Promise<AnyRow[]> {
  const sql = new TableSql(SYNTAX, statement.table);
  const rows = await select(query, {
    columns: { ...toExpressions(statement.groupBy), count: 'count(*)' },
    from: sql.groups(statement, sourceSql(statement)),
  });
  return rows.map((row) => parseRow(row, sql.types));
}

/**
 * If two inserts are waiting for the same unique key and its transaction rolls back, InnoDB reports a deadlock and rolls back
 * one of them too. A named lock makes sure that only one insert at a time waits in the index.
 */
async function insertRows(place: Place, statement: Of<'insert'>): Promise<number> {
  const { query } = place;
  const { rows } = statement;
  const insert = async () => (await query(insertSql(place, statement))).changed;
  if (rows.length > 1 || !rows[0]!.unique_hash) return await insert();
  const lock = lockNameSql(rows[0]!.unique_hash as string);
  if ((await selectValue(query, `get_lock(${lock}, @@innodb_lock_wait_timeout)`)) !== '1')
    throw new HoldfastError(
      'conflict',
      'Timed out waiting for another transaction that is enqueuing a job with the same unique key.',
    );
  try {
    return await insert();
  } finally {
    await selectValue(query, `release_lock(${lock})`).catch(() => {});
  }
}

/**
 * Uses `insert ignore`, because it's the only form whose row count doesn't depend on the client's
 * `FOUND_ROWS` flag. But it waits if the existing row is locked, which happens during each commit
 * of a job and each `store` of an effect. For a single job or effect, a `not exists` subquery
 * avoids that wait. We leave the subquery out in the application's own transaction, because it
 * would take a gap lock at levels stricter than `read committed`.
 */
function insertSql({ isAdopted }: Place, { table, rows }: Of<'insert'>): string {
  const sql = new TableSql(SYNTAX, table);
  const columns = sql.listUsed(rows);
  const insert = `insert ignore into ${tableName(table)} (${sql.names(columns)})`;
  if ((table !== 'jobs' && table !== 'effects') || rows.length > 1 || isAdopted)
    return `${insert} values ${rows.map((row) => `(${sql.values(row, columns)})`)}`;
  const known = `select 1 from ${tableName(table)} ${sql.filter({ where: { key: rows[0]!.key! } })}`;
  return `${insert} select ${sql.values(rows[0]!, columns)} from dual where not exists (${known})`;
}

function putSql({ table, row }: Of<'put'>): string {
  const sql = new TableSql(SYNTAX, table);
  const columns = Object.keys(row);
  const set = columns.map(SYNTAX.quote).map((name) => `${name} = values(${name})`);
  return `insert into ${tableName(table)} (${sql.names(columns)}) values (${sql.values(row, columns)}) on duplicate key update ${set}`;
}

function changeRows(query: Query, statement: Of<'update' | 'delete'>): Promise<number> {
  const { table, where, limit } = statement;
  const sql = new TableSql(SYNTAX, table);
  const byKey = `${tableName(table)} force index (primary)`;
  const write = async (source: string, filter: string) => {
    const start =
      statement.kind === 'update'
        ? `update ${source} set ${sql.set(statement)}`
        : `delete ${tableName(table)} from ${source}`;
    return (await query(`${start} ${filter}`)).changed;
  };
  if (!limit) return write(byKey, sql.filter({ where }));
  return changeCandidates(limit, {
    async find(limit) {
      const rows = await selectRows(
        { query },
        { ...statement, kind: 'select', columns: ['key'], limit },
      );
      return rows.map(({ key }) => key as string);
    },
    change(key) {
      // `skip locked` requires a select. Its limit keeps MySQL from merging it into the write.
      const free = `select \`key\` as free_key from ${byKey} ${sql.filter({ where: { ...where, key }, limit })} for update skip locked`;
      return write(`(${free}) as free straight_join ${byKey}`, 'where `key` = free_key');
    },
  });
}

function sourceSql({ table, where }: { readonly table: Table; readonly where: Where }): string {
  const index = chooseIndex(table, where, 'primary');
  return tableName(table) + (index ? ` force index (${index})` : '');
}

function toExpressions(columns: readonly string[]): Record<string, string> {
  return Object.fromEntries(columns.map((column) => [column, SYNTAX.quote(column)]));
}
