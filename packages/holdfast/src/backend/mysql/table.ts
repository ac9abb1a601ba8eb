/** The table that stores locks in MySQL, and what the guard has to know about it before the backend is loaded. */
import type { Properties } from '../contract.ts';
import { META, WAITERS_MAX } from '../rows/store.ts';
import { literalIn, type Query, select } from './sql.ts';

export const PROPERTIES: Properties = {
  name: 'mysql',
  allowsPermanentRecords: true,
  waitersMax: WAITERS_MAX,
};

export const CREATE_LOCKS = `create table if not exists holdfast_locks (id varbinary(2048) primary key, version varbinary(32) not null, value longblob, due_ms bigint, is_new bool not null, key (due_ms)) engine = InnoDB row_format = dynamic`;
/** Without `force index`, the server would scan a small table and wait for other locks' rows. */
export const TABLE = 'holdfast_locks force index (primary)';
/**
 * One statement can't both insert and delete, so a deleted row gets a `null` value and this `due_ms`,
 * and is purged later.
 */
export const DELETED = -1;

export const binary = (text: string): string => literalIn('binary', text);
export const matchKey = (key: string): string => `id = ${binary(key)}`;

export async function hasTable(query: Query): Promise<boolean> {
  const from = `information_schema.tables where table_schema = database() and table_name = 'holdfast_locks'`;
  return (await select(query, { columns: { name: 'table_name' }, from })).length > 0;
}

/** Checks whether any process has opened the lock backend. */
export async function isInstalled(query: Query): Promise<boolean> {
  if (!(await hasTable(query))) return false;
  const from = `${TABLE} where ${matchKey(META)} and value is not null`;
  return (await select(query, { columns: { id: 'id' }, from })).length > 0;
}
