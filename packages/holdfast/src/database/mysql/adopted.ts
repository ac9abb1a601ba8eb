/** Locks marks in a transaction of the application. There, plain reads may come from a snapshot, and only locking reads see the newest rows. */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { Foreign } from '../orms/foreign.ts';
import { chooseSender } from '../orms/index.ts';
import type { Query, Server } from './driver.ts';
import { withDatabaseErrors } from './errors.ts';
import { describeHolder, evictDuring, type MarkRequest, standInKey } from './eviction.ts';
import type { Marks } from './marks.ts';
import { isRow, literal, selectValue } from './sql.ts';
import { deleteSql, insertSql, LEAVE_AS_IT_IS, readRows, updateSql } from './table.ts';
import { isInTransaction, newTag } from './transaction.ts';

/** Errors: `invalid-argument`. */
export async function joinTransaction(tx: Foreign): Promise<Query> {
  const query = adaptSender(chooseSender(tx));
  // Prisma sends simultaneous statements as one batch, all of which would fail with the probe. Its `tx` lacks `$connect`.
  const isOfPrisma = tx.$queryRawUnsafe && !tx.$connect;
  if (isOfPrisma || (await isInTransaction(query))) return query;
  throw invalidArgument('tx: expected an open transaction; begin it before this call');
}

/** Errors: `invalid-argument`. */
export async function adopt(server: Server, tx: unknown): Promise<Marks> {
  const query = withDatabaseErrors(await joinTransaction(tx));
  const tagged = { tag: await tagConnection(server, query), isAdopted: true };

  async function lock(
    requests: readonly MarkRequest[],
    graceMs: number,
  ): Promise<Map<string, string | undefined>> {
    const rows = requests.map(({ key, grant }) => ({ key, holder: describeHolder(grant, tagged) }));
    // An update would bring a row into the snapshot, so other rows describe the holder until the snapshot is checked.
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
      'this transaction reads a snapshot from before the last commit under the lock: roll back, and call fence before the first read',
    );
  }

  const read = async (key: string) =>
    (await readRows(query, [{ key }], 'lock in share mode')).get(key)?.mark;
  return { query, lock, read };
}

/** The guard cannot release this tag, so all transactions of a connection share one. */
async function tagConnection(server: Server, query: Query): Promise<string> {
  await query(`set @holdfast_tag = coalesce(@holdfast_tag, ${literal(newTag(server))})`);
  return await selectValue(
    query,
    'if(is_used_lock(@holdfast_tag) is not null or get_lock(@holdfast_tag, 0), @holdfast_tag, null)',
  );
}

/** Some clients do not report the number of changed rows, so the server is asked after an update. */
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

/** A client returns `{ rows }`, `[rows, fields]` or only the rows, each of which may be an array too. */
function findRows(result: Foreign): readonly unknown[] {
  return (
    result?.rows ?? (Array.isArray(result?.[0]) && result[0].every(isRow) ? result[0] : result)
  );
}
