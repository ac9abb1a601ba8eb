/**
 * Names the job tables and their indexes on databases where Holdfast doesn't have its own schema.
 */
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

/**
 * Picks the index for a query. We don't leave this to the planner, because a queue's statistics are
 * always out of date.
 */
export function chooseIndex(table: Table, where: Where, primary: string): string | undefined {
  if ('key' in where) return primary;
  const applies = ({ by, isPartial }: Index) => by in where && !(isPartial && where[by] === null);
  return listIndexes(table).findLast(applies)?.name;
}
