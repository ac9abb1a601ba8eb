/**
 * Locks high-water marks inside a transaction that the application started. In such a transaction,
 * plain reads may come from a snapshot, and only locking reads see the latest rows.
 */

import { withDatabaseErrors } from '../../backend/mysql/errors.ts';
import type { Query } from '../../backend/mysql/sql.ts';
import { isRow, literal, selectValue } from '../../backend/mysql/sql.ts';
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { Foreign } from '../orms/foreign.ts';
import { chooseSender } from '../orms/index.ts';
import type { Server } from './driver.ts';
import { describeHolder, evictDuring, type MarkRequest, standInKey } from './eviction.ts';
import type { Marks } from './marks.ts';
import { deleteSql, insertSql, LEAVE_AS_IT_IS, readRows, updateSql } from './table.ts';
import { isInTransaction, newTag } from './transaction.ts';

/**
 * Returns a function that runs queries in `tx`. Throws `invalid-argument` if `tx` isn't an open
 * transaction.
 */
export async function joinTransaction(tx: Foreign): Promise<Query> {
  const query = adaptSender(chooseSender(tx));
  // Don't probe Prisma, because it batches concurrent statements and the probe's error would fail
  // them all. We recognize its `tx` by the missing `$connect` instead.
  const isOfPrisma = tx.$queryRawUnsafe && !tx.$connect;
  if (isOfPrisma || (await isInTransaction(query))) return query;
  throw invalidArgument(
    '`tx` must be an open transaction. Begin the transaction before making this call.',
  );
}

/**
 * Gives access to the marks from inside `tx`. Throws `invalid-argument` if `tx` isn't an open
 * transaction.
 */
export async function adopt(server: Server, tx: unknown): Promise<Marks> {
  const query = withDatabaseErrors(await joinTransaction(tx));
  const tagged = { tag: await tagConnection(server, query), isAdopted: true };

  async function lock(
    requests: readonly MarkRequest[],
    graceMs: number,
  ): Promise<Map<string, string | undefined>> {
    const rows = requests.map(({ key, grant }) => ({ key, holder: describeHolder(grant, tagged) }));
    // We can't write the holder into the marks' rows yet, because an update would pull those rows
    // into the snapshot and hide whether it's stale. Until we've checked that, temporary rows
    // identify the holder.
    const standIns = rows.map(({ key, holder }) => ({ key: standInKey(key), holder }));
    const locking = query(
      insertSql(
        rows.flatMap((row, at) => [row, standIns[at]!]),
        LEAVE_AS_IT_IS,
      ),
    );
    await evictDuring(locking, requests, { server, graceMs });
    const newest = await readRows(query, rows, 'for update');
    const snapshot = await readRows(query, rows);
    const isFresh = rows.every(
      ({ key }) => snapshot.has(key) && snapshot.get(key)!.version === newest.get(key)?.version,
    );
    if (isFresh) await query(updateSql(rows, 'holder'));
    await query(deleteSql(standIns));
    if (isFresh) return new Map(rows.map(({ key }) => [key, newest.get(key)!.mark]));
    throw new HoldfastError(
      'conflict',
      "This transaction's snapshot is older than the last commit made under the lock, so it could read stale data. Roll back, and call fence before the first read.",
    );
  }

  const read = async (key: string) =>
    (await readRows(query, [{ key }], 'lock in share mode')).get(key)?.mark;
  return { query, lock, read };
}

/**
 * Tags the connection with a named lock. We never get a chance to release it, so all transactions
 * on a connection share one tag.
 */
async function tagConnection(server: Server, query: Query): Promise<string> {
  await query(`set @holdfast_tag = coalesce(@holdfast_tag, ${literal(newTag(server))})`);
  return await selectValue(
    query,
    'if(is_used_lock(@holdfast_tag) is not null or get_lock(@holdfast_tag, 0), @holdfast_tag, null)',
  );
}

/** Some clients don't report how many rows changed, so we ask the server after each update. */
function adaptSender(send: (text: string) => unknown): Query {
  return async function query(text: string): ReturnType<Query> {
    const rows = findRows(await send(text));
    return {
      rows,
      changed: text.startsWith('update')
        ? Number(await selectValue(query, 'row_count()'))
        : Number.NaN,
    };
  };
}

/**
 * Clients return `{ rows }`, `[rows, fields]`, or just the rows, and each row may itself be an
 * array.
 */
function findRows(result: Foreign): readonly unknown[] {
  return (
    result?.rows ?? (Array.isArray(result?.[0]) && result[0].every(isRow) ? result[0] : result)
  );
}
