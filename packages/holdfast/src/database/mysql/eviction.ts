/**
 * Lets a successor end the transactions of older holders (ADR 222). A holder describes itself in each row that it locks.
 * The successor reads that uncommitted row, and kills the connection that has the holder's tag: a named lock with a
 * random name.
 */
import type { LockGrant } from '../../guard/grants/verified-grant.ts';
import { compareWithMark, fenceAccess } from '../../guard/marks/mark.ts';
import { parseMark } from '../../guard/marks/mark-text.ts';
import { FLOOR, parseFloor } from '../adapter/marks.ts';
import type { Query, Server } from './driver.ts';
import { findErrorNumber } from './errors.ts';
import { literal, READ_COMMITTED, READ_UNCOMMITTED, ROLLBACK } from './sql.ts';
import { type Row, readRows } from './table.ts';

/** The pause between two searches for older holders, after the grace. */
export const EVICT_EVERY_MS = 250;
const NO_SUCH_PROCEDURE = 1305;
const CREATE_PROCEDURE = `create procedure holdfast_end_holder(row_name text charset utf8mb4, row_holder text charset utf8mb4, tag text charset utf8mb4) sql security invoker begin ${killIfOpenSql('row_name', 'row_holder', 'tag')} end`;

/** A row that a transaction wants to lock. Only the rows of marks have a grant. */
export interface MarkRequest {
  readonly key: string;
  readonly grant?: LockGrant;
  /** The text to store at once. */
  readonly raised?: string | undefined;
}

interface Tagged {
  readonly tag: string;
  /** Whether the application has begun the transaction. The guard does not see its end, so the tag outlives it. */
  readonly isAdopted?: boolean;
}

interface Holder extends Tagged {
  readonly token: LockGrant['token'];
  readonly backendId?: string;
}

/** A reader is not described, because a higher token may belong to another reader, which is no successor. */
export function describeHolder(grant: LockGrant | undefined, tagged: Tagged): string | undefined {
  if (!grant || grant.isReader) return undefined;
  const { token, backendId } = grant;
  return JSON.stringify({ token, backendId, ...tagged });
}

/** The key of a temporary row, which describes a holder that has locked a mark but must not change it yet. */
export function standInKey(key: string): string {
  return `-${key.slice(1)}`;
}

/** Ends older holders from another connection of the pool, from the end of the grace until `locking` has settled. */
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
    // After a failure, the successor goes on waiting.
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

/** The connection of `query` must be in no transaction. */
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
    // The holder may have ended by itself. If the server forbids the kill, the successor waits.
    await killing.catch(() => {});
  }
}

/** The server finds and kills the connection in one statement, so a late statement kills nothing. */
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

/** `kill` takes no subquery, so this needs a block of statements. MySQL runs those only in a stored procedure. */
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
