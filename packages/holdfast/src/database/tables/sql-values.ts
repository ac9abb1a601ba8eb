/**
 * Formats and parses column values for MySQL and SQLite. Times are in UTC and look like
 * `2026-03-01 12:00:00.000`.
 */
import type { ColumnType } from '../../jobs/store/schema.ts';
import type { AnyRow, Value } from '../../jobs/store/statements.ts';

const TIME_MS_MAX = Date.UTC(9999, 11, 31);

export function timeLiteral(ms: number): string {
  return `'${new Date(Math.min(ms, TIME_MS_MAX)).toISOString().slice(0, -1).replace('T', ' ')}'`;
}

export function parseTime(text: string): number {
  return Date.parse(`${text.replace(' ', 'T')}Z`);
}

/** Parses a result row. Any column that isn't in `types` is assumed to be a count. */
export function parseRow(row: object, types: Readonly<Record<string, ColumnType>>): AnyRow {
  return Object.fromEntries(
    Object.entries(row).map(([column, value]) => [
      column,
      parseValue(value ?? null, types[column] ?? 'integer'),
    ]),
  );
}

function parseValue(value: Value, type: ColumnType): Value {
  if (value === null) return null;
  if (type === 'time') return parseTime(value as string);
  if (type === 'boolean') return Number(value) === 1;
  return type === 'integer' ? Number(value) : value;
}
