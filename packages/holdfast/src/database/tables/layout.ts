/** The names of the tables for jobs and of their indexes, in the databases that have no schema for the guard. */
import { COLUMNS, INDEXES, type Index, type Table } from '../../jobs/store/schema.ts';
import type { Where } from '../../jobs/store/statements.ts';

export type NamedIndex = Index & { readonly name: string };

export const TABLES = Object.keys(COLUMNS) as readonly Table[];

export function tableName(table: Table): string {
  return `holdfast_${table}`;
}

export function listIndexes(table: Table): NamedIndex[] {
  return INDEXES[table].map((index) => ({ ...index, name: `${tableName(table)}_by_${index.by}` }));
}

/** Names the index for a search, because the statistics of a queue are always out of date. */
export function chooseIndex(table: Table, where: Where, primary: string): string | undefined {
  if ('key' in where) return primary;
  const applies = ({ by, isPartial }: Index) => by in where && !(isPartial && where[by] === null);
  return listIndexes(table).findLast(applies)?.name;
}
