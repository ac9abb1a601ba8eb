/** Defines the job tables on SQLite, and translates job statements to SQL. */
import { COLUMNS, type Table } from '../../jobs/store/schema.ts';
import type { Statement, Target, Where } from '../../jobs/store/statements.ts';
import { chooseIndex, listIndexes, tableName } from '../tables/layout.ts';
import { type SqlSyntax, TableSql } from '../tables/sql.ts';
import { parseRow, parseTime, timeLiteral } from '../tables/sql-values.ts';
import type { SqliteConnection } from './connection.ts';

const SYNTAX: SqlSyntax = {
  quote: (column) => column,
  literal(value, type) {
    if (type === 'time') return timeLiteral(value as number);
    return typeof value === 'string' ? `'${value.replaceAll("'", "''")}'` : `${Number(value)}`;
  },
};

/** SQLite has one writer at a time, so the highest ticket can serve as a sequence. */
const NEXT_TICKET = `select coalesce(max(ticket), 0) + 1 from main.holdfast_jobs where ticket is not null`;
const CREATE_TICKET_INDEX = `create index if not exists main.holdfast_jobs_tickets on holdfast_jobs (ticket) where ticket is not null`;

/**
 * SQLite rewrites a whole row on every update, so a large payload would slow down each of its job's checkpoints. These triggers
 * keep it in a separate table, and leave an empty string in `large_payload`.
 */
const CREATE_PAYLOAD_TABLE = `
  create table if not exists main.holdfast_job_payloads (key text primary key, payload text);
  create trigger if not exists main.holdfast_move_payload after insert on holdfast_jobs when new.large_payload is not null begin
    replace into holdfast_job_payloads values (new.key, new.large_payload);
    update holdfast_jobs set large_payload = '' where key = new.key;
  end;
  create trigger if not exists main.holdfast_erase_payload after update of large_payload on holdfast_jobs when new.large_payload is null begin
    delete from holdfast_job_payloads where key = new.key;
  end;
  create trigger if not exists main.holdfast_prune_payload after delete on holdfast_jobs when old.large_payload is not null begin
    delete from holdfast_job_payloads where key = old.key;
  end`;
const READ_PAYLOAD = `(select payload from main.holdfast_job_payloads where key = holdfast_jobs.key)`;

export function createTableSql(table: Table): string {
  const definitions = Object.entries(COLUMNS[table]).map(
    ([column, type]) =>
      `${column} ${type === 'integer' || type === 'boolean' ? 'integer' : 'text'}`,
  );
  return [
    `create table if not exists main.${tableName(table)} (${definitions.join(', ')}, primary key (key))`,
    ...listIndexes(table).map(({ name, columns, by, isPartial, isUnique }) => {
      const filter = isPartial ? ` where ${by} is not null` : '';
      return `create ${isUnique ? 'unique ' : ''}index if not exists main.${name} on ${tableName(table)} (${columns})${filter}`;
    }),
    ...(table === 'jobs' ? [CREATE_TICKET_INDEX, CREATE_PAYLOAD_TABLE] : []),
  ].join(';');
}

export function runStatement(connection: SqliteConnection, statement: Statement): unknown {
  switch (statement.kind) {
    case 'time':
      return parseTime(connection.query(`select strftime('%Y-%m-%d %H:%M:%f', 'now')`)[0]![0]!);
    case 'ticket':
      return Number(connection.query(NEXT_TICKET)[0]![0]);
    case 'notify':
      return undefined;
    case 'name':
      return `SQLite database "${connection.findFile() ?? ':memory:'}"`;
    // These are no-ops, because a transaction locks the whole file and no other process can kill
    // it.
    case 'hold':
    case 'evict':
      return true;
    default:
      return runOnTable(connection, statement);
  }
}

function runOnTable(
  connection: SqliteConnection,
  statement: Extract<Statement, { table: Table }>,
): unknown {
  const table = `main.${tableName(statement.table)}`;
  const sql = new TableSql(SYNTAX, statement.table);
  const source = ({ where }: { readonly where: Where }) => {
    const index = chooseIndex(
      statement.table,
      where,
      `sqlite_autoindex_${tableName(statement.table)}_1`,
    );
    return index ? `${table} indexed by ${index}` : table;
  };
  const target = (given: Target) =>
    `where rowid in (select rowid from ${source(given)} ${sql.filter(given)})`;
  const read = (columns: readonly string[], text: string) =>
    connection
      .query(text)
      .map((values) =>
        parseRow(Object.fromEntries(columns.map((name, at) => [name, values[at]])), sql.types),
      );
  switch (statement.kind) {
    case 'select': {
      const { columns = Object.keys(sql.types) } = statement;
      const values = columns.map((column) => (column === 'large_payload' ? READ_PAYLOAD : column));
      return read(columns, `select ${values} from ${source(statement)} ${sql.filter(statement)}`);
    }
    case 'union':
      return read(statement.columns, sql.union(statement, source));
    case 'count': {
      const { groupBy } = statement;
      return read(
        [...groupBy, 'count'],
        `select ${groupBy}, count(*) from ${sql.groups(statement, source(statement))}`,
      );
    }
    case 'insert': {
      const columns = sql.listUsed(statement.rows);
      const rows = statement.rows.map((row) => `(${sql.values(row, columns)})`);
      return connection.run(
        `insert into ${table} (${columns}) values ${rows} on conflict do nothing`,
      );
    }
    case 'put': {
      const columns = Object.keys(statement.row);
      return connection.run(
        `replace into ${table} (${columns}) values (${sql.values(statement.row, columns)})`,
      );
    }
    case 'update':
      return connection.run(`update ${table} set ${sql.set(statement)} ${target(statement)}`);
    case 'delete':
      return connection.run(`delete from ${table} ${target(statement)}`);
  }
}
