/**
 * Decides which statements the work may send. In MySQL, dozens of statements commit by themselves, and `call` and `execute`
 * can hide any of them. So only known ones pass. Triggers and functions cannot commit.
 */
import { type HoldfastError, invalidArgument } from '../../model/errors.ts';

const HARMLESS =
  /^[\s(]*($|(select|insert|update|delete|replace|with|values|table|do|show|explain|describe|savepoint|release\s+savepoint|rollback\s+(work\s+)?to|(create|drop)\s+temporary\s+table)\b)/i;
/** A second assignment could be `autocommit = 1`. */
const ONE_USER_VARIABLE = /^\s*set\s+@\w[^,]*$/i;
/** The server runs the contents of such a comment. */
const EXECUTABLE_COMMENT = /^\/\*M?!/;
const NAME_OR_COMMENT = /`[^`]*`|(?:#|--(?=\s|$))[^\n]*|\/\*.*?\*\//s.source;
const escaped = (quote: string) => String.raw`${quote}[^${quote}\\]*(?:\\.[^${quote}\\]*)*${quote}`;
/** Finds strings, names and comments. `sql_mode` decides in which quotes a backslash escapes; the first match counts. */
const SKIPPED_BY_MODE = Object.entries({
  NO_BACKSLASH_ESCAPES: `'[^']*'|"[^"]*"`,
  ANSI_QUOTES: `${escaped("'")}|"[^"]*"`,
  '': `${escaped("'")}|${escaped('"')}`,
}).map(([mode, quoted]) => ({ mode, pattern: new RegExp(`${quoted}|${NAME_OR_COMMENT}`, 'gs') }));

/** Whether the text is allowed in some modes and refused in others. Only then must the guard ask the connection for its mode. */
export function dependsOnMode(text: string): boolean {
  if (!text.includes('\\')) return false;
  return new Set(SKIPPED_BY_MODE.map(({ mode }) => !findRejected(text, mode))).size > 1;
}

/** Errors: `invalid-argument`. */
export function checkStatements(text: string, sqlMode = ''): void {
  const rejected = findRejected(text, sqlMode);
  if (rejected) throw controlError(rejected);
}

function findRejected(text: string, sqlMode: string): string | undefined {
  const { pattern } = SKIPPED_BY_MODE.find(({ mode }) => sqlMode.includes(mode))!;
  // An executable comment counts as a statement of its own, which is not a known one.
  const code = text.replace(pattern, (skipped) =>
    EXECUTABLE_COMMENT.test(skipped) ? `;${skipped}` : ' ',
  );
  return code.split(';').find((one) => !HARMLESS.test(one) && !ONE_USER_VARIABLE.test(one));
}

export function controlError(statement: string): HoldfastError {
  return invalidArgument(
    `${JSON.stringify(statement.trim().slice(0, 40))} is not allowed here, because it could end the transaction. The guard commits when the work returns, and rolls back when it throws. Use a savepoint, or run this outside the work`,
  );
}

/** An unread result blocks its connection: for the work's other statements, and for those that keep the transaction alive. */
export function streamError(): HoldfastError {
  return invalidArgument(
    'a stream, or a query without a callback, is not allowed here, because it would block the transaction. Await the query, and read a large result in pages',
  );
}
