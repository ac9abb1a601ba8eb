/**
 * Lets a new holder kill older holders' transactions (ADR 222). Each holder tags its connection by
 * taking a randomly named lock, and writes its token and tag into every row that it locks. The new
 * holder reads that uncommitted row and kills the connection that has the tag.
 */

import { findErrorNumber } from '../../backend/mysql/errors.ts';
import type { Query } from '../../backend/mysql/sql.ts';
import { literal } from '../../backend/mysql/sql.ts';
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import { compareWithMark, fenceAccess } from '../../guard/marks/mark.ts';
import { parseMark } from '../../guard/marks/mark-text.ts';
import { FLOOR, parseFloor } from '../adapter/marks.ts';
import type { Server } from './driver.ts';
import { READ_COMMITTED, READ_UNCOMMITTED, ROLLBACK } from './sql.ts';
import { type Row, readRows } from './table.ts';

/** How often to look for older holders once the grace period is over. */
export const EVICT_EVERY_MS = 250;
const NO_SUCH_PROCEDURE = 1305;
const CREATE_PROCEDURE = `create procedure holdfast_end_holder(row_name text charset utf8mb4, row_holder text charset utf8mb4, tag text charset utf8mb4) sql security invoker begin ${killIfOpenSql('row_name', 'row_holder', 'tag')} end`;

/** A row that a transaction wants to lock. `grant` is only set if the row is a high-water mark. */
export interface MarkRequest {
  readonly key: string;
  readonly grant?: LockGrant;
  /** The value to save in the same step that locks the row. */
  readonly raised?: string | undefined;
}

interface Tagged {
  readonly tag: string;
  /**
   * True if the application started the transaction. We can't see when it ends, so the tag outlives
   * it.
   */
  readonly isAdopted?: boolean;
}

interface Holder extends Tagged {
  readonly token: LockGrant['token'];
  readonly backendId?: string;
}

/**
 * Builds the value for the `holder` column. Readers don't get one, because a higher token may
 * belong to another reader, which must not evict them.
 */
export function describeHolder(grant: LockGrant | undefined, tagged: Tagged): string | undefined {
  if (!grant || grant.isReader) return undefined;
  const { token, backendId } = grant;
  return JSON.stringify({ token, backendId, ...tagged });
}

/**
 * Returns the key of a mark's stand-in row. That temporary row identifies a holder that has locked
 * the mark but can't update it yet.
 */
export function standInKey(key: string): string {
  return `-${key.slice(1)}`;
}

/**
 * Waits for `locking`. Once the grace period is over, it keeps evicting older holders from another
 * pooled connection.
 */
export function evictDuring<T>(
  locking: Promise<T>,
  requests: readonly MarkRequest[],
  { server, graceMs }: { readonly server: Server; readonly graceMs: number },
): Promise<T> {
  if (!requests[0]?.grant) return locking;
  const { clock, driver } = server;
  let isWaiting = true;
  let cancel = clock.wakeAt(clock.now() + graceMs, evict);
  async function evict(): Promise<void> {
    // If eviction fails, the new holder just keeps waiting.
    await driver
      .borrow(async ({ query }) => isWaiting && endOlderHolders(server, query, requests))
      .catch(() => {});
    if (isWaiting) cancel = clock.wakeAt(clock.now() + EVICT_EVERY_MS, evict);
  }
  return locking.finally(() => {
    isWaiting = false;
    cancel();
  });
}

/**
 * Kills the older holders that have these rows locked. `query` must use a connection that isn't in
 * a transaction.
 */
export async function endOlderHolders(
  server: Server,
  query: Query,
  requests: readonly MarkRequest[],
): Promise<void> {
  const places = requests.flatMap(({ key, grant }) => [
    { key, grant },
    { key: standInKey(key), grant },
  ]);
  const newest = await readAlone(query, READ_UNCOMMITTED, places);
  const committed = await readAlone(query, READ_COMMITTED, [...requests, { key: FLOOR }]);
  if (!requests.every((request) => wouldBeAccepted(request, committed))) return;
  const ended = new Set<string>();
  for (const { key, grant } of places) {
    const row = newest.get(key);
    if (!row?.holder || row.version === committed.get(key)?.version) continue;
    const holder: Holder = JSON.parse(row.holder);
    if (
      holder.backendId !== grant!.backendId ||
      holder.token >= grant!.token ||
      ended.has(holder.tag)
    )
      continue;
    ended.add(holder.tag);
    const killing = holder.isAdopted
      ? killIfOpen(server, query, [key, row.holder, holder.tag])
      : query(killSql(literal(holder.tag)));
    // The holder may have finished on its own. If the server doesn't allow the kill, the new holder
    // waits.
    await killing.catch(() => {});
  }
}

/**
 * Finds and kills the connection in a single statement, so that a delayed statement can't kill the
 * wrong transaction.
 */
export function killSql(tag: string): string {
  return `kill is_used_lock(${tag})`;
}

async function readAlone(
  query: Query,
  isolation: string,
  rows: readonly Row[],
): Promise<Map<string, Row>> {
  await query(isolation);
  return await readRows(query, rows).finally(() => query(ROLLBACK));
}

function wouldBeAccepted(
  { key, grant }: MarkRequest,
  committed: ReadonlyMap<string, Row>,
): boolean {
  const mark = parseMark(committed.get(key)?.mark) ?? parseFloor(committed.get(FLOOR)?.mark);
  return compareWithMark(mark, grant!, fenceAccess(grant!), 0).accepted;
}

/**
 * Kills a holder only if its transaction is still open. `kill` doesn't accept a subquery, so this
 * takes a compound statement, which MySQL only allows in a stored procedure.
 */
async function killIfOpen(
  { isMariaDb }: Server,
  query: Query,
  values: [key: string, holder: string, tag: string],
): Promise<unknown> {
  const literals = values.map(literal) as typeof values;
  if (isMariaDb) return await query(`begin not atomic ${killIfOpenSql(...literals)} end`);
  const call = () => query(`call holdfast_end_holder(${literals})`);
  return await call().catch((error) =>
    findErrorNumber(error) === NO_SUCH_PROCEDURE
      ? query(CREATE_PROCEDURE).then(call)
      : Promise.reject(error),
  );
}

/** The holder's transaction is open as long as its version of the row exists and is not committed. */
function killIfOpenSql(key: string, holder: string, tag: string): string {
  const row = `holdfast_marks where name = ${key} and holder = ${holder} limit 1`;
  return `${READ_COMMITTED}; select coalesce(max(version), -1) into @holdfast_committed from ${row}; ${ROLLBACK};
    ${READ_UNCOMMITTED}; select max(version) into @holdfast_newest from ${row}; ${ROLLBACK};
    if @holdfast_newest > @holdfast_committed then ${killSql(tag)}; end if;`;
}
