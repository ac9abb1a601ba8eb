/**
 * Builds the one statement that compares and swaps several rows atomically. It's an
 * `insert … on duplicate key update` that fails on purpose, and so changes nothing, if a check fails:
 *
 * - Locking subqueries check the versions of the rows that must exist. They're part of the first
 *   inserted value, so they run before anything is written.
 * - A row that must not exist can't be locked, so it's always inserted, as a deleted row if we only
 *   want to check it. The `update` clause fails if such an insert finds a live row.
 */
import type { Commit, Swap } from '../rows/store.ts';
import { binary, DELETED, matchKey, TABLE } from './table.ts';

/** The error number for an integer overflow, which is how `failUnless` aborts the statement. */
export const FAILED_CHECK = 1690;

const INSERT = 'insert into holdfast_locks (id, version, value, due_ms, is_new)';

/** `serverSql` is the expression that identifies the server. */
export function swapSql({ swaps, version, server }: Commit, serverSql: string): string {
  // Locking rows in the same order makes deadlocks rare.
  const sorted = swaps.toSorted((a, b) => (a.key < b.key ? -1 : 1));
  const { written = [], checked = [] } = Object.groupBy(sorted, (swap) =>
    isWritten(swap) ? 'written' : 'checked',
  );
  const replaced = written.filter(({ expected }) => expected);
  const checks = [
    `${serverSql} = ${binary(server)}`,
    hasVersionsSql(checked, 'lock in share mode'),
    hasVersionsSql(replaced, 'for update'),
  ].join(' and ');
  const rows = written.map(({ key, expected, value, dueMs = 'null' }, at) => {
    const id = at === 0 ? failUnless(checks, binary(key)) : binary(key);
    const content = value ? `${binary(value)}, ${dueMs}` : `null, ${DELETED}`;
    return `(${id}, '${version}', ${content}, ${!expected})`;
  });
  const newVersion = failUnless('not values(is_new) or value is null', 'values(version)');
  return `${INSERT} values ${rows} on duplicate key update version = ${newVersion}, value = values(value), due_ms = values(due_ms)`;
}

export function isWrittenAsDeleted(swap: Swap): boolean {
  return isWritten(swap) && !swap.value;
}

function isWritten({ value, expected }: Swap): boolean {
  return value !== undefined || expected === undefined;
}

function hasVersionsSql(swaps: readonly Swap[], lock: string): string {
  if (swaps.length === 0) return 'true';
  const matches = swaps.map(
    ({ key, expected }) => `${matchKey(key)} and version = ${binary(expected!)}`,
  );
  const count = `select count(*) as found from ${TABLE} where ${matches.join(' or ')} ${lock}`;
  // MySQL only lets an insert read its own table through a derived table.
  return `(select found from (${count}) as checked) = ${swaps.length}`;
}

/** Evaluates to `value`, or fails the whole statement with an overflow, which is an error in every `sql_mode`. */
function failUnless(condition: string, value: string): string {
  return `if(~0 + if(${condition}, 0, 1), ${value}, null)`;
}
