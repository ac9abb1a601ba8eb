/** The names of the tables for jobs and of their indexes, in the databases that have no schema for the guard. */
import { COLUMNS, INDEXES, type Table } from '../../jobs/store/schema.ts';
import type { Where } from '../../jobs/store/statements.ts';

export const TABLES = Object.keys(COLUMNS) as readonly Table[];

export function tableName(table: Table): string {
  return `holdfast_${table}`;
}

export function listIndexes(table: Table): { name: string; columns: readonly string[] }[] {
  return INDEXES[table].map((columns) => ({
    name: `${tableName(table)}_by_${columns[0]}`,
    columns,
  }));
}

/**
 * Names the index for a search, because the statistics of a queue are always out of date. The later indexes of a table
 * are the more selective ones.
 */
export function chooseIndex(table: Table, where: Where, primary: string): string | undefined {
  if ('key' in where) return primary;
  return listIndexes(table).findLast(({ columns }) => columns[0]! in where)?.name;
}
