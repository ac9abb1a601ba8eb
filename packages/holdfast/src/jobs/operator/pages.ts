/**
 * Keyset pagination. A cursor holds the last row's sort values, so later pages cost no more than
 * the first.
 */
import { invalidArgument } from '../../model/errors.ts';
import type { PageOptions } from '../../model/jobs.ts';
import type { Value } from '../store/statements.ts';

export const PAGE_OPTIONS = { after: 'string', limit: 'number' } as const;
const LIMIT_MAX = 1_000;
const NUMBER_MAX = { time: Date.UTC(9999, 0), integer: Number.MAX_SAFE_INTEGER };

/**
 * `types` describes the values in the cursor. Throws `invalid-argument` if the limit or the cursor
 * is invalid.
 */
export function parsePage(
  { after, limit = 100 }: PageOptions,
  types: readonly ('string' | keyof typeof NUMBER_MAX)[],
): { readonly limit: number; readonly after: Value[] | undefined } {
  if (!Number.isInteger(limit) || limit < 1 || limit > LIMIT_MAX)
    throw invalidArgument(`limit: expected a whole number from 1 to ${LIMIT_MAX}.`);
  if (after === undefined) return { limit, after };
  const texts = Buffer.from(after, 'base64url').toString().split('\0');
  const isValid = (text: string, at: number) => {
    const type = types[at]!;
    return type === 'string' || (/^\d+$/.test(text) && Number(text) < NUMBER_MAX[type]);
  };
  if (texts.length !== types.length || !texts.every(isValid))
    throw invalidArgument('after: expected the `next` cursor from the previous page.');
  return { limit, after: texts.map((text, at) => (types[at] === 'string' ? text : Number(text))) };
}

/** Expects `rows` to exceed `limit` if there's another page. */
export function cutPage<Row>(
  rows: readonly Row[],
  limit: number,
  toCursor: (last: Row) => readonly Value[],
): { readonly rows: Row[]; readonly next: string | undefined } {
  const last = rows.length > limit ? rows[limit - 1] : undefined;
  return {
    rows: rows.slice(0, limit),
    next: last ? Buffer.from(toCursor(last).join('\0')).toString('base64url') : undefined,
  };
}

/** Compares strings as bytes, like the database, so that the next page starts where this one ends. */
export function compareBytes(a: string, b: string): number {
  return Buffer.compare(Buffer.from(a), Buffer.from(b));
}
