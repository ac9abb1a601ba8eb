/**
 * Works out which check the application's SQL needs, and where to insert it. A statement is only
 * treated as a read if the server will enforce that.
 */
import {
  isTransactionEnd,
  type SqlStatement,
} from '../../database/postgres/transaction-control.ts';
import type { Insertion } from './wire.ts';

/**
 * These statements don't write, and some must run before the transaction takes its snapshot, which
 * a check would trigger.
 */
const SETTING = /^(begin|start|set|reset|show|lock|listen|unlisten|discard|deallocate)\b/i;
const SAVEPOINT = /^(savepoint|release|rollback)\b/i;
const PROCEDURE = /^(call|do)\b/i;
const COPY_OUT = /^copy\b.*\bto\s+stdout\b/is;
const QUERY = /^[\s(]*(select|with|values|table)\b/i;
const CHANGE_OR_ROW_LOCK = /\b(insert|update|delete|merge|into|share)\b/i;
const PLAIN_CALL = /(?<![\w$\x80-\uffff])[\w$\x80-\uffff]+(?=\s*\()/g;
/** PostgreSQL truncates names to 63 bytes. */
const QUOTED_CALL = /(?<=")[^"]{1,63}(?="\s*\()/g;

/**
 * If this SQL could only write by calling a function, returns every name in it that might be a
 * function.
 */
export function listCallsOfQuery(
  text: string,
  statements: readonly SqlStatement[],
): string[] | undefined {
  if (!statements.every(({ code }) => QUERY.test(code) && !CHANGE_OR_ROW_LOCK.test(code)))
    return undefined;
  const plain = statements.flatMap(({ code }) => code.toLowerCase().match(PLAIN_CALL) ?? []);
  return [...new Set([...plain, ...(text.match(QUOTED_CALL) ?? [])])];
}

export function needsCheck({ code }: SqlStatement): boolean {
  return !SETTING.test(code) && !isTransactionEnd(code);
}

export function isTableLock({ code }: SqlStatement): boolean {
  return /^lock\b/i.test(code);
}

export function isControl({ code }: SqlStatement): boolean {
  return SAVEPOINT.test(code) || isTransactionEnd(code);
}

export function isCommit({ code }: SqlStatement): boolean {
  return isTransactionEnd(code) && !/^(rollback|abort)/i.test(code);
}

/**
 * The check goes before any write. It also goes before any savepoint, because rolling back to that
 * savepoint would undo it.
 */
export function findPlace(statements: readonly SqlStatement[]): Insertion['after'] {
  const count = statements.findIndex(needsCheck);
  return { count, offset: statements[count - 1]?.end ?? 0 };
}

/** If the transaction's check wouldn't cover this SQL, returns the reason and the fix. */
export function findObstacle(
  statements: readonly SqlStatement[],
  { carriesCheck, mayCommit }: { readonly carriesCheck: boolean; readonly mayCommit: boolean },
): string | undefined {
  const end = statements.findIndex(({ code }) => isTransactionEnd(code));
  if (end >= 0 && statements.slice(end).some(needsCheck))
    return 'the SQL continues after its transaction ends. Send each transaction separately';
  if (/^prepare/i.test(statements[end]?.code ?? ''))
    return "a newer holder couldn't abort a prepared transaction. Commit it in one phase";
  if (mayCommit && statements.some(({ code }) => PROCEDURE.test(code)))
    return 'a procedure could commit and then continue unchecked. Call it inside a transaction';
  // The COPY stream reads the socket directly, and would fail on the check's response.
  if (carriesCheck && statements.some(({ code }) => COPY_OUT.test(code)))
    return "the check can't be attached to COPY TO STDOUT. Send another query before it in the same transaction";
  return undefined;
}
