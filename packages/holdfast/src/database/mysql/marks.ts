/** Locks and saves high-water marks inside a transaction that the guard started. */

import { databaseError, isRowBusy, withDatabaseErrors } from '../../backend/mysql/errors.ts';
import type { Query, Result } from '../../backend/mysql/sql.ts';
import { sleep } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Server } from './driver.ts';
import {
  describeHolder,
  EVICT_EVERY_MS,
  endOlderHolders,
  evictDuring,
  type MarkRequest,
} from './eviction.ts';
import { lockNameSql, READ_COMMITTED, ROLLBACK } from './sql.ts';
import {
  insertIfSql,
  insertSql,
  type Row,
  readPreviousMark,
  readRows,
  TAKE_OVER,
  trySwapSql,
  tryUpdateSql,
  updateSql,
} from './table.ts';
import type { Transaction } from './transaction.ts';

const POLL_MS = 20;
/**
 * How many times to give way to another caller that holds the named lock for inserting the same
 * row. We need a limit because a paused process can keep that lock even after its insert has rolled
 * back.
 */
const GIVE_WAY_MAX = 100;

/** Access to the `holdfast_marks` table from one transaction. */
export interface Marks {
  readonly query: Query;
  /** Locks the rows and returns their previous values. The requests must be sorted by key. */
  lock(requests: readonly MarkRequest[], graceMs: number): Promise<Map<string, string | undefined>>;
  read(key: string): Promise<string | undefined>;
}

/** Saves rows that the transaction has locked. Throws `corrupt` if one is missing. */
export async function saveMarks(query: Query, rows: readonly Row[]): Promise<void> {
  if (rows.length === 0 || (await query(updateSql(rows, 'mark'))).changed === rows.length) return;
  const text =
    "A row that Holdfast had locked is missing from holdfast_marks. Make sure that your callback doesn't change that table.";
  throw new HoldfastError('corrupt', text);
}

export class OwnMarks implements Marks {
  readonly query: Query;
  readonly #server: Server;
  readonly #transaction: Transaction;

  constructor(server: Server, transaction: Transaction) {
    this.query = withDatabaseErrors(transaction.query);
    this.#server = server;
    this.#transaction = transaction;
  }

  async lock(
    requests: readonly MarkRequest[],
    graceMs: number,
  ): Promise<Map<string, string | undefined>> {
    const { tag, isEmpty } = this.#transaction;
    const rows = requests.map(({ key, grant, raised }) => ({
      key,
      mark: raised,
      holder: describeHolder(grant, { tag }),
    }));
    const canRestart = isEmpty && requests[0]!.grant !== undefined;
    if (canRestart && rows.length === 1 && rows[0]!.mark !== undefined) {
      const swapped = await this.#trySwap(rows[0]!);
      if (swapped) return swapped;
    }
    const update = () =>
      canRestart
        ? this.#pollForRows(rows, requests, graceMs)
        : this.query(updateSql(rows, 'holder'));
    const locking = this.#updateOrInsert(rows, update);
    const isAllNew = await evictDuring(locking, requests, { server: this.#server, graceMs });
    const earlier = new Map<string, string | undefined>();
    if (isAllNew) return earlier;
    for (const [key, { mark, version }] of await readRows(this.query, rows))
      if (version !== '0') earlier.set(key, mark);
    await saveMarks(
      this.query,
      rows.filter(({ key, mark }) => mark !== undefined && earlier.has(key)),
    );
    return earlier;
  }

  async read(key: string): Promise<string | undefined> {
    return (await readRows(this.query, [{ key }])).get(key)?.mark;
  }

  /**
   * Locks and saves one mark in a single statement, which works unless another transaction is using it. Returns what `lock`
   * would, or undefined if the caller has to wait for the row. The transaction must be empty.
   */
  async #trySwap(row: Row): Promise<Map<string, string | undefined> | undefined> {
    const isFirst = this.#transaction.getLockSql(lockNameSql(row.key));
    const changed = await this.#transaction.runAlone(async (query) => {
      try {
        return (await query(trySwapSql(row, isFirst, this.#server.isMariaDb))).changed;
      } catch (error) {
        if (!isRowBusy(error)) throw databaseError(error);
      }
      await query(ROLLBACK);
      await query(READ_COMMITTED);
      return 0;
    });
    if (changed === 0) return undefined;
    // The server counts an insert as one changed row, and an update as two.
    const previous = changed === 1 ? undefined : await readPreviousMark(this.query, row);
    return new Map([[row.key, previous]]);
  }

  /**
   * Locks the rows, inserting any that are missing, and returns true if they were all new.
   *
   * If an insert waits for another insert that then rolls back, InnoDB takes a gap lock that blocks
   * neighboring keys. To avoid that, callers do their waiting in the update, and for a single row,
   * a named lock decides who gets to insert it.
   */
  async #updateOrInsert(rows: readonly Row[], update: () => Promise<Result>): Promise<boolean> {
    for (let round = 0; (await update()).changed < rows.length; round++) {
      const canGiveWay = rows.length === 1 && round < GIVE_WAY_MAX;
      const { changed } = await this.query(
        canGiveWay ? this.#insertIfFirstSql(rows[0]!) : insertSql(rows, TAKE_OVER),
      );
      if (changed > 0) return changed === rows.length;
    }
    return false;
  }

  #insertIfFirstSql(row: Row): string {
    return insertIfSql(row, this.#transaction.getLockSql(lockNameSql(row.key)));
  }

  /**
   * Polls for the row locks instead of blocking. An empty transaction can be restarted, so we can
   * use its connection to evict older holders even if the pool has none to spare.
   */
  #pollForRows(
    rows: readonly Row[],
    requests: readonly MarkRequest[],
    graceMs: number,
  ): Promise<Result> {
    const { clock, isMariaDb } = this.#server;
    const update = tryUpdateSql(rows, isMariaDb);
    let evictAtMs = clock.now() + graceMs;
    return this.#transaction.runAlone(async (query) => {
      for (;;) {
        try {
          return await query(update);
        } catch (error) {
          if (!isRowBusy(error)) throw databaseError(error);
        }
        await query(ROLLBACK);
        if (clock.now() >= evictAtMs) {
          await endOlderHolders(this.#server, query, requests);
          evictAtMs = clock.now() + EVICT_EVERY_MS;
        }
        await sleep(clock, POLL_MS);
        await query(READ_COMMITTED);
      }
    });
  }
}
