/**
 * Builds the guard's own statements and parses their results. Strings are hex-encoded in both
 * directions, so they don't depend on the character set or `sql_mode`.
 */
import { HoldfastError } from '../../model/errors.ts';
import type { Query } from './driver.ts';

/** This statement only affects the next transaction, and fails if one is already open. */
export const READ_COMMITTED = 'set transaction isolation level read committed';
export const READ_UNCOMMITTED = 'set transaction isolation level read uncommitted';
/**
 * The extra clauses override `completion_type`, which could otherwise start a new transaction or
 * close the connection.
 */
export const COMMIT = 'commit and no chain no release';
export const ROLLBACK = 'rollback and no chain no release';

/** The `limit` for selects that need every row, so that `sql_select_limit` can't truncate them. */
const ALL_ROWS = 2 ** 31 - 1;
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

/** Named locks are server-wide, so we include the database in the name. */
export function lockNameSql(key: string): string {
  return `sha2(concat(database(), ${literal(key)}), 256)`;
}

/**
 * Builds the assignments that save session settings in user variables, so that `restoreSql` can put
 * them back.
 */
export function saveSql(settings: readonly string[]): string {
  return settings.map((name) => `@holdfast_${name} = @@session.${name}`).join();
}

export function restoreSql(settings: readonly string[]): string {
  return settings.map((name) => `${name} = @holdfast_${name}`).join();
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
  const values = names.map((name) => `coalesce(hex(cast(${columns[name]} as binary)), '${NULL}')`);
  const { rows } = await query(
    `select concat_ws(',', 'row', ${values}) as encoded from ${from} limit ${limit} ${lock}`,
  );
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

function decodeRow(row: unknown): (string | undefined)[] {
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
