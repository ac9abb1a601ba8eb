/** Describes errors for rows. Operators see the short forms unasked, so those must not quote a query or a request. */
import { inspect } from 'node:util';
import { HoldfastError } from '../model/errors.ts';
import type { JobRow } from './store/schema.ts';

const CAUSES_MAX = 5;
const SUMMARY_LENGTH_MAX = 300;
const DETAIL_LENGTH_MAX = 4_000;
/** The errors of drivers and ORMs have one of these properties, and their messages may contain values. */
const DATABASE_PROPERTIES = [
  'query',
  'sql',
  'sqlState',
  'severity',
  'clientVersion',
  'errorLabels',
  'errors',
  'stringValue',
];

/** The error, and then its causes. */
export function listCauses(error: unknown): unknown[] {
  const chain = [error];
  while (chain.length < CAUSES_MAX) {
    const { original, cause = original } = Object(chain.at(-1));
    if (cause === undefined) break;
    chain.push(cause);
  }
  return chain;
}

/** Only the name and the code, such as `DatabaseError 23505`. */
export function nameError(error: unknown): string {
  const { name, constructor: type } = Object(error);
  const codes = listCauses(error).map((one) => Object(one).code ?? Object(one).status);
  const hasGenericName = /^(error)?$/i.test(name ?? '');
  const words = [hasGenericName ? type?.name : name, codes.find(Boolean)];
  return toStorable(words.join(' ').trim() || 'Error', 100);
}

export function describeFailure(error: unknown): Pick<JobRow, 'error' | 'error_detail'> {
  const chain = listCauses(error);
  const detail = chain.map(quote).join('\ncaused by ');
  return {
    error: toStorable(summarize(chain), SUMMARY_LENGTH_MAX),
    error_detail: toStorable(detail, DETAIL_LENGTH_MAX),
  };
}

function summarize(chain: readonly unknown[]): string {
  const [error] = chain;
  if (HoldfastError.is(error, 'in-doubt')) return error.message;
  const isFromDatabase = chain.some((one) =>
    DATABASE_PROPERTIES.some((name) => name in Object(one)),
  );
  const hasMessage = typeof (Object(error).message ?? error) === 'string';
  if (hasMessage && !isFromDatabase) return quote(error).split('\n')[0]!;
  const constraint = chain.map((one) => Object(one).constraint).find(Boolean);
  return `${nameError(error)}${constraint ? ` (${constraint})` : ''}`;
}

function quote(error: unknown): string {
  const { name = 'Error', message } = Object(error);
  if (typeof message === 'string') return `${name}: ${message}`;
  return typeof error === 'string' ? error : inspect(error);
}

function toStorable(text: string, lengthMax: number): string {
  return text.slice(0, lengthMax).toWellFormed().replaceAll('\0', ' ');
}
