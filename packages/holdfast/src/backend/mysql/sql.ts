/**
 * Builds statements and parses their results, for the lock backend and the guard. Strings are hex-encoded in both
 * directions, so they don't depend on the character set or `sql_mode`.
 */

import { HoldfastError } from '../../model/errors.ts';

export type Query = (text: string) => Promise<Result>;

export interface Result {
  /** The selected rows. Their shape depends on the client's settings. */
  readonly rows: readonly unknown[];
  /** How many rows a write changed. */
  readonly changed: number;
}

/** The `limit` for selects that need every row, so that `sql_select_limit` can't truncate them. */
export const ALL_ROWS = 2 ** 31 - 1;
const NULL = '-';
const ENCODED_ROW = /^row,[0-9A-F,-]*$/;

interface Selection<Name extends string> {
  /** The SQL expression of each value. */
  readonly columns: Readonly<Record<Name, string>>;
  /** The table, with conditions and order. */
  readonly from?: string;
  readonly limit?: number | undefined;
  readonly lock?: string;
}

export function literal(text: string | undefined): string {
  return text === undefined ? 'null' : literalIn('utf8mb4', text);
}

export function literalIn(charset: 'utf8mb4' | 'ascii' | 'binary', text: string): string {
  return `_${charset} x'${Buffer.from(text).toString('hex')}'`;
}

/**
 * Runs a select and returns each value as a string, or undefined for `null`. Each row is encoded as
 * a single value such as `row,6162,-`, so it doesn't matter how the client names, nests, or
 * converts columns. Throws `unsupported` if the client alters that value.
 */
export async function select<Name extends string>(
  query: Query,
  { columns, from = 'dual', limit = ALL_ROWS, lock = '' }: Selection<Name>,
): Promise<Partial<Record<Name, string>>[]> {
  const names = Object.keys(columns) as Name[];
  const encoded = encodeRowSql(names.map((name) => columns[name]));
  const { rows } = await query(`select ${encoded} as encoded from ${from} limit ${limit} ${lock}`);
  return rows.map((row) => {
    const texts = decodeRow(row);
    return Object.fromEntries(names.map((name, at) => [name, texts[at]])) as Partial<
      Record<Name, string>
    >;
  });
}

export async function selectValue(query: Query, value: string): Promise<string> {
  return (await select(query, { columns: { value } }))[0]?.value ?? '';
}

/** Checks whether this is a row (an object or array) rather than a single value. */
export function isRow(value: unknown): value is object {
  return typeof value === 'object' && value !== null && !ArrayBuffer.isView(value);
}

/** Builds the expression that encodes a row for `decodeRow`. */
export function encodeRowSql(values: readonly string[]): string {
  const encoded = values.map((value) => `coalesce(hex(cast(${value} as binary)), '${NULL}')`);
  return `concat_ws(',', 'row', ${encoded})`;
}

export function decodeRow(row: unknown): (string | undefined)[] {
  if (isRow(row)) return decodeRow(Object.values(row)[0]);
  const text = String(ArrayBuffer.isView(row) ? Buffer.from(row as Uint8Array) : row);
  if (!ENCODED_ROW.test(text)) {
    const problem =
      "The client altered the result of one of Holdfast's queries. Make sure that its typeCast option and plugins leave plain ASCII strings unchanged.";
    throw new HoldfastError('unsupported', problem);
  }
  const values = text.split(',').slice(1);
  return values.map((hex) => (hex === NULL ? undefined : Buffer.from(hex, 'hex').toString()));
}
