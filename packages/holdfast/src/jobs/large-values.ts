/**
 * Keeps large payloads and results out of the statements that read many jobs at once. A large value
 * has its own column, which is read for one job at a time, and only by whoever needs the value.
 */
import type { Limits } from './host.ts';
import type { JobChange } from './job-rows.ts';
import type { JobRow } from './store/schema.ts';
import { select } from './store/statements.ts';
import type { Tables } from './store/tables.ts';
import { SMALL_BYTES_MAX } from './values.ts';

type Column = 'payload' | 'result';

/** Takes the place of a large value in its usual column. It isn't valid JSON, so it can't be mistaken for a value. */
export const LARGE = 'large';

/** Returns the columns that store this JSON. */
export function toValueColumns(column: Column, text: string | null): JobChange {
  if (text === null || Buffer.byteLength(text) <= SMALL_BYTES_MAX) return { [column]: text };
  return { [column]: LARGE, [`large_${column}`]: text };
}

/**
 * Returns a job's payload or result as JSON, and only queries the database if the value is large.
 * The result is `undefined` if the value was erased or the job was pruned after `row` was read.
 */
export async function readValue<C extends Column>(
  tables: Tables,
  { row, column }: { row: Pick<JobRow, 'key' | 'enqueue_id' | C>; column: C },
  limits: Limits,
): Promise<string | null | undefined> {
  if (row[column] !== LARGE) return row[column];
  const large = `large_${column}` as const;
  const where = { key: row.key, enqueue_id: row.enqueue_id };
  const read = select('jobs', { columns: [large], where });
  const [[found]] = await tables.run([read], { ...limits, isLarge: true });
  return found?.[large] ?? undefined;
}
