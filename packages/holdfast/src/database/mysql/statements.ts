/**
 * Decides which statements a callback may send. We use an allowlist, because dozens of MySQL
 * statements commit implicitly, and `call` and `execute` can hide any of them. Triggers and
 * functions are safe because they can't commit.
 */
import { type HoldfastError, invalidArgument } from '../../model/errors.ts';

const HARMLESS =
  /^[\s(]*($|(select|insert|update|delete|replace|with|values|table|do|show|explain|describe|savepoint|release\s+savepoint|rollback\s+(work\s+)?to|(create|drop)\s+temporary\s+table)\b)/i;
/** Only a single assignment is allowed, because a second one could be `autocommit = 1`. */
const ONE_USER_VARIABLE = /^\s*set\s+@\w[^,]*$/i;
/** MySQL executes the contents of these comments. */
const EXECUTABLE_COMMENT = /^\/\*M?!/;
const NAME_OR_COMMENT = /`[^`]*`|(?:#|--(?=\s|$))[^\n]*|\/\*.*?\*\//s.source;
const escaped = (quote: string) => String.raw`${quote}[^${quote}\\]*(?:\\.[^${quote}\\]*)*${quote}`;
/**
 * Patterns for strings, quoted names, and comments. `sql_mode` determines which quotes support
 * backslash escapes, and the first matching mode applies.
 */
const SKIPPED_BY_MODE = Object.entries({
  NO_BACKSLASH_ESCAPES: `'[^']*'|"[^"]*"`,
  ANSI_QUOTES: `${escaped("'")}|"[^"]*"`,
  '': `${escaped("'")}|${escaped('"')}`,
}).map(([mode, quoted]) => ({ mode, pattern: new RegExp(`${quoted}|${NAME_OR_COMMENT}`, 'gs') }));

/**
 * Checks whether the SQL is allowed in some modes but not in others. That's the only case where we
 * have to query the connection's `sql_mode`.
 */
export function dependsOnMode(text: string): boolean {
  if (!text.includes('\\')) return false;
  return new Set(SKIPPED_BY_MODE.map(({ mode }) => !findRejected(text, mode))).size > 1;
}

/** Throws `invalid-argument` if the SQL contains a statement that could end the transaction. */
export function checkStatements(text: string, sqlMode = ''): void {
  const rejected = findRejected(text, sqlMode);
  if (rejected) throw controlError(rejected);
}

function findRejected(text: string, sqlMode: string): string | undefined {
  const { pattern } = SKIPPED_BY_MODE.find(({ mode }) => sqlMode.includes(mode))!;
  // Treat an executable comment as a separate statement, so that it fails the allowlist.
  const code = text.replace(pattern, (skipped) =>
    EXECUTABLE_COMMENT.test(skipped) ? `;${skipped}` : ' ',
  );
  return code.split(';').find((one) => !HARMLESS.test(one) && !ONE_USER_VARIABLE.test(one));
}

export function controlError(statement: string): HoldfastError {
  return invalidArgument(
    `${JSON.stringify(statement.trim().slice(0, 40))} isn't allowed here, because it could end the transaction. Holdfast commits when the callback returns and rolls back when it throws. Use a savepoint, or run this outside the callback.`,
  );
}

/**
 * Streams aren't allowed because an unread result blocks the connection, including other queries
 * and our keep-alives.
 */
export function streamError(): HoldfastError {
  return invalidArgument(
    "Streaming queries (including mysql2 queries without a result callback) aren't allowed here, because they would block the transaction. Await the query instead, and read large results in pages.",
  );
}
