/**
 * Converts any thrown value to a string that we can store, without ever throwing. Operators see the
 * short forms by default, so those must not include a query or a request.
 */

import { inspect } from 'node:util';
import { listCauses, readProperty, readText, UNPRINTABLE } from '../base/thrown.ts';
import { HoldfastError } from '../model/errors.ts';
import type { JobRow } from './store/schema.ts';

const SUMMARY_LENGTH_MAX = 300;
const DETAIL_LENGTH_MAX = 4_000;
/** These properties identify errors from drivers and ORMs, whose messages may contain user data. */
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

/** Only the name and the code, such as `DatabaseError 23505`. */
export function nameError(error: unknown): string {
  const name = readPart(error, 'name') ?? '';
  const type = readPart(readProperty(error, 'constructor'), 'name');
  // A status of 0 means that there was no response.
  const code = listCauses(error)
    .map((one) => readPart(one, 'code') ?? readPart(one, 'status'))
    .find((one) => one && one !== '0');
  const words = [/^(error)?$/i.test(name) ? type : name, code];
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
  const message = readPart(error, 'message');
  // It's safe to show these errors' messages, which explain what to do and never quote a query.
  const isSafe = HoldfastError.is(error, 'in-doubt', 'deadline-exceeded');
  if (message && isSafe) return message;
  const isFromDatabase = chain.some((one) => DATABASE_PROPERTIES.some((name) => has(one, name)));
  const hasMessage = message !== undefined || typeof error === 'string';
  if (hasMessage && !isFromDatabase) return quote(error).split('\n')[0]!;
  const constraint = chain.map((one) => readPart(one, 'constraint')).find(Boolean);
  return `${nameError(error)}${constraint ? ` (${constraint})` : ''}`;
}

function quote(error: unknown): string {
  if (typeof error === 'string') return error.slice(0, DETAIL_LENGTH_MAX);
  const message = readPart(error, 'message');
  if (message !== undefined) return `${readPart(error, 'name') ?? 'Error'}: ${message}`;
  try {
    return inspect(error).slice(0, DETAIL_LENGTH_MAX);
  } catch {
    return UNPRINTABLE;
  }
}

/** Shortens the property right away, because concatenating huge strings can throw too. */
function readPart(error: unknown, name: string): string | undefined {
  return readText(error, name)?.slice(0, DETAIL_LENGTH_MAX);
}

function has(error: unknown, name: string): boolean {
  try {
    return name in Object(error);
  } catch {
    return false;
  }
}

function toStorable(text: string, lengthMax: number): string {
  return text.slice(0, lengthMax).toWellFormed().replaceAll('\0', ' ');
}
