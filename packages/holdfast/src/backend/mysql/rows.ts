/**
 * Keeps locks in a MySQL table. Every request is one autocommitted statement, so the server never
 * holds a row lock while it waits for a client.
 */
import { HoldfastError } from '../../model/errors.ts';
import type { Properties } from '../contract.ts';
import {
  type Commit,
  DUE_MAX,
  type Key,
  notInstalledError,
  type Prepared,
  type Range,
  type Row,
  type RowQuery,
  type RowStore,
  type Snapshot,
} from '../rows/store.ts';
import {
  checkDurability,
  ensureOnlyPrimary,
  identifyServer,
  READ_ONLY_SQL,
} from './check-server.ts';
import type { MysqlConnection } from './connection.ts';
import { databaseError, findErrorNumber } from './errors.ts';
import { ALL_ROWS, decodeRow, encodeRowSql, type Query, selectValue } from './sql.ts';
import { FAILED_CHECK, isWrittenAsDeleted, swapSql } from './swap.ts';
import {
  binary,
  CREATE_LOCKS,
  DELETED,
  hasTable,
  isInstalled,
  matchKey,
  PROPERTIES,
  TABLE,
} from './table.ts';

/** Unlike `unix_timestamp(now(3))`, this isn't ambiguous when daylight saving time ends. */
const NOW_MS = `timestampdiff(microsecond, '1970-01-01', utc_timestamp(6)) div 1000`;
const PURGE = `delete from holdfast_locks where due_ms = ${DELETED} limit 10000`;
const DELETES_PER_PURGE = 256;
const NO_SUCH_TABLE = 1146;
/** A failed version check, a deadlock, and a lock wait timeout. None of them changes anything. */
const CONFLICTS = [FAILED_CHECK, 1213, 1205];

export class MysqlRows implements RowStore {
  readonly properties: Properties = PROPERTIES;
  readonly counters = 4_096;
  readonly #connection: MysqlConnection;
  /** The expression that identifies the server. `prepare` sets it. */
  #serverSql = '';
  #deletesSincePurge = 0;

  constructor(connection: MysqlConnection) {
    this.#connection = connection;
  }

  prepare(mayCreate: boolean, signal: AbortSignal): Promise<Prepared> {
    return this.#connection.use(async (query) => {
      if (!mayCreate && !(await isInstalled(query))) throw notInstalledError();
      const product = await identifyServer(query);
      const parts = product.isMariaDb ? '@@hostname, @@port, @@server_id' : '@@server_uuid';
      this.#serverSql = `cast(concat_ws('/', ${parts}) as binary)`;
      await ensureOnlyPrimary(query, product);
      await createTable(query);
      // A short-lived process might never delete enough rows to purge them later.
      if (mayCreate) await tryWrite(query, PURGE);
      const location = await selectValue(query, `concat_ws('/', ${parts}, database())`);
      return { location, warning: await checkDurability(query) };
    }, signal);
  }

  read(rowQuery: RowQuery, signal: AbortSignal): Promise<Snapshot> {
    const text = readSql(rowQuery, this.#serverSql);
    return this.#connection.use(async (query) => {
      const { rows } = await query(text).catch(explainMissingTable);
      return toSnapshot(rows.map(decodeRow));
    }, signal);
  }

  swap(commit: Commit, signal: AbortSignal): Promise<boolean> {
    return this.#connection.use(async (query) => {
      if (this.#deletesSincePurge >= DELETES_PER_PURGE) {
        this.#deletesSincePurge = 0;
        await tryWrite(query, PURGE);
      }
      this.#deletesSincePurge += commit.swaps.filter(isWrittenAsDeleted).length;
      return await tryWrite(query, swapSql(commit, this.#serverSql));
    }, signal);
  }

  disconnect(): void {
    this.#connection.close();
  }
}

async function createTable(query: Query): Promise<void> {
  // Even `create table if not exists` requires the create privilege.
  if (await hasTable(query)) return;
  await query(CREATE_LOCKS).catch((error) => {
    const advice = `Holdfast couldn't create its lock table. To create it yourself, run "${CREATE_LOCKS}". Cause`;
    throw databaseError(error, advice);
  });
}

/** Creating the table again could break a restore that has just dropped it. */
function explainMissingTable(cause: unknown): never {
  if (findErrorNumber(cause) !== NO_SUCH_TABLE) throw cause;
  const text =
    'The holdfast_locks table has been dropped. Restore it, or restart this process to create a new one.';
  throw new HoldfastError('not-found', text, { cause });
}

/** Returns false if the statement conflicted with another. */
async function tryWrite(query: Query, text: string): Promise<boolean> {
  try {
    await query(text);
    return true;
  } catch (error) {
    if (CONFLICTS.includes(findErrorNumber(error))) return false;
    return explainMissingTable(error);
  }
}

/** Builds a single statement, so that all its parts see the same snapshot. Each row starts with the name of its part. */
function readSql({ keys, range }: RowQuery, serverSql: string): string {
  const selectRows = (part: string, from: string) =>
    `(select ${encodeRowSql([`'${part}'`, 'id', 'version', 'value'])} from ${from})`;
  const due = `holdfast_locks force index (due_ms) where due_ms between 0 and ${NOW_MS} order by due_ms limit ${DUE_MAX}`;
  const parts = [
    `select ${encodeRowSql([`'server'`, NOW_MS, serverSql, READ_ONLY_SQL])} as encoded`,
    selectRows('due', due),
    selectRows(
      'exact',
      `${TABLE} where value is not null and (${keys.map(matchKey).join(' or ')})`,
    ),
    ...(range
      ? [selectRows('listed', `${TABLE} where value is not null and ${rangeSql(range)}`)]
      : []),
  ];
  return `${parts.join(' union all ')} limit ${ALL_ROWS}`;
}

/** UTF-8 never contains the byte `ff`, so appending it gives an upper bound for a prefix. */
function rangeSql({ prefix, after, limit }: Range): string {
  const [start, end] = [binary(prefix), `concat(${binary(prefix)}, x'ff')`];
  return `id >= ${start} and id > ${binary(after)} and id < ${end} order by id limit ${limit}`;
}

function toSnapshot(found: readonly (string | undefined)[][]): Snapshot {
  const inPart = (name: string) => found.filter(([part]) => part === name) as string[][];
  const [, nowMs, server = '', isReadOnly] = inPart('server')[0]!;
  if (isReadOnly === '1')
    throw new HoldfastError('unavailable', 'The MySQL server has become read-only.');
  const rows = new Map<Key, Row>();
  for (const [, key, version, value] of [...inPart('exact'), ...inPart('listed')]) {
    // MariaDB returns null for a value that exceeds the limit, which would make a held lock look free.
    if (value === undefined)
      throw new HoldfastError(
        'unavailable',
        "A row in holdfast_locks is too large to read. Raise the server's max_allowed_packet.",
      );
    rows.set(key!, { version: version!, value });
  }
  const listKeys = (name: string) => inPart(name).map(([, key]) => key!);
  return {
    nowMs: Number(nowMs),
    server,
    // When its disk is full, MySQL makes a statement wait instead of reporting an error.
    isFull: false,
    rows,
    listed: listKeys('listed'),
    due: listKeys('due'),
  };
}
