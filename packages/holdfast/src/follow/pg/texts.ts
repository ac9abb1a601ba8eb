/** Finds out which check a text of the application needs, and where. No pattern takes a statement for a read unless the server enforces that. */
import {
  isTransactionEnd,
  type SqlStatement,
} from '../../database/postgres/transaction-control.ts';
import type { Insertion } from './wire.ts';

/** These write nothing, and some must come before the snapshot of their transaction, which a check would take. */
const SETTING = /^(begin|start|set|reset|show|lock|listen|unlisten|discard|deallocate)\b/i;
const SAVEPOINT = /^(savepoint|release|rollback)\b/i;
const PROCEDURE = /^(call|do)\b/i;
const COPY_OUT = /^copy\b.*\bto\s+stdout\b/is;
const QUERY = /^[\s(]*(select|with|values|table)\b/i;
const CHANGE_OR_ROW_LOCK = /\b(insert|update|delete|merge|into|share)\b/i;
const PLAIN_CALL = /(?<![\w$\x80-\uffff])[\w$\x80-\uffff]+(?=\s*\()/g;
/** PostgreSQL cuts names after 63 bytes. */
const QUOTED_CALL = /(?<=")[^"]{1,63}(?="\s*\()/g;

/** If only a function could make this text write, returns all names that may be those of functions. */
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

/** The check precedes every write, and every savepoint, because a rollback to an earlier one would undo it. */
export function findPlace(statements: readonly SqlStatement[]): Insertion['after'] {
  const count = statements.findIndex(needsCheck);
  return { count, offset: statements[count - 1]?.end ?? 0 };
}

/** Says why the check of its transaction would not cover this text, if that is so. */
export function findObstacle(
  statements: readonly SqlStatement[],
  { carriesCheck, mayCommit }: { readonly carriesCheck: boolean; readonly mayCommit: boolean },
): string | undefined {
  const end = statements.findIndex(({ code }) => isTransactionEnd(code));
  if (end >= 0 && statements.slice(end).some(needsCheck))
    return 'this text goes on after the end of its transaction. Send each transaction by itself';
  if (/^prepare/i.test(statements[end]?.code ?? ''))
    return 'a newer holder could not end a prepared transaction. Commit it in one phase';
  if (mayCommit && statements.some(({ code }) => PROCEDURE.test(code)))
    return 'a procedure could commit, and go on without the check. Call it within a transaction';
  // The stream reads the socket itself, and would fail at the answer of the check.
  if (carriesCheck && statements.some(({ code }) => COPY_OUT.test(code)))
    return 'COPY TO STDOUT cannot carry the check. Send another query before it, in one transaction';
  return undefined;
}
