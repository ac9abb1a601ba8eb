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
const WITH_ESCAPES = new RegExp(
  String.raw`'[^'\\]*(?:\\.[^'\\]*)*'|"[^"\\]*(?:\\.[^"\\]*)*"|${NAME_OR_COMMENT}`,
  'gs',
);
const WITHOUT_ESCAPES = new RegExp(`'[^']*'|"[^"]*"|${NAME_OR_COMMENT}`, 'gs');

/** Errors: `invalid-argument`. */
export function checkStatements(text: string, hasBackslashEscapes: boolean): void {
  const code = text.replace(hasBackslashEscapes ? WITH_ESCAPES : WITHOUT_ESCAPES, (skipped) => {
    if (EXECUTABLE_COMMENT.test(skipped)) throw controlError(skipped);
    return ' ';
  });
  const refused = code
    .split(';')
    .find((one) => !HARMLESS.test(one) && !ONE_USER_VARIABLE.test(one));
  if (refused) throw controlError(refused);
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
