/**
 * The job collections on MongoDB. We access them through the driver, so Mongoose's settings,
 * plugins, and implicit sessions don't apply.
 */

import {
  COMMAND_SETTINGS,
  type Db,
  readHello,
  type Session,
} from '../../backend/mongodb/driver.ts';
import { storeError } from '../../backend/mongodb/errors.ts';
import { failingStuckWrites } from '../../backend/mongodb/stuck-writes.ts';
import { realClock } from '../../base/node/system.ts';
import type { Run, Store } from '../../jobs/store/contract.ts';
import type { Statement } from '../../jobs/store/statements.ts';
import { tableName } from '../tables/layout.ts';
import { openCollection, TRANSACTION_SETTINGS } from './clients.ts';
import { isUnconfirmed } from './errors.ts';
import type { Evictor } from './eviction.ts';
import {
  type Document,
  JobCollection,
  ROW_WAIT_MS,
  type TableStatement,
} from './job-statements.ts';
import { requireTransaction } from './session.ts';

/** Anything written or read with these settings survives a failover. */
const DURABLE = {
  ...COMMAND_SETTINGS,
  readConcern: { level: 'majority' },
  writeConcern: TRANSACTION_SETTINGS.writeConcern,
};

/**
 * The server uses one timeout for both waiting on a locked document and waiting for a majority.
 * Replication lag would make every write fail, so after one such failure, we use this longer
 * timeout for a while.
 */
const LAGGING_WAIT_MS = 8_000;
const LAGGING_FOR_MS = 60_000;
/** The most operations per second that a ticket can encode while remaining a safe integer. */
const OPERATIONS_PER_SECOND_MAX = 2 ** 20;

export class MongoStore implements Store {
  /**
   * The server writes documents one by one, and a retried insert starts over from the first. On a
   * busy server, a larger batch would spend its whole timeout on documents that are already stored.
   */
  readonly insertRowsMax = 100;
  readonly insertsOneByOne = true;
  readonly abortsOnDuplicate = true;
  readonly #db: Db;
  readonly #evictor: Evictor;
  #laggingUntilMs = -Infinity;

  constructor(db: Db, evictor: Evictor) {
    this.#db = db;
    this.#evictor = evictor;
  }

  async findValueLimit(): Promise<{ bytes: number; reason: string }> {
    const reason =
      "A job's payload and result share one MongoDB document, which is limited to 16 MiB.";
    return { bytes: 7 * 2 ** 20, reason };
  }

  borrow<T>(use: (run: Run) => Promise<T>): Promise<T> {
    return use((statements) => failingStuckWrites(this.#db, () => this.#runAll(statements)));
  }

  join(tx: unknown): (statement: Statement) => Promise<unknown> {
    requireTransaction(tx);
    // Check before every statement, because the application's session would autocommit once its
    // transaction is over.
    return (statement) => this.runWithin(requireTransaction(tx), statement);
  }

  async runWithin(session: Session, statement: Statement): Promise<unknown> {
    if (!('table' in statement)) return await this.#runAlone(statement);
    const { table, kind } = statement;
    const result = await new JobCollection(openCollection(this.#db, tableName(table)), table, {
      session,
    }).run(statement);
    // A transaction can see commits that haven't reached a majority yet. The caller is about to
    // read why its update matched nothing, and that read has to see those commits too. A no-op
    // majority write waits for them to replicate.
    if (kind === 'update' && result === 0)
      await this.#runDurably({ kind: 'delete', table, where: { key: '' } });
    return result;
  }

  async #runAll(statements: readonly Statement[]): Promise<unknown[]> {
    const results = [];
    for (const statement of statements)
      results.push(await this.#runAlone(statement).catch((error) => this.#fail(error)));
    return results;
  }

  async #runAlone(statement: Statement): Promise<unknown> {
    if ('table' in statement) return await this.#runDurably(statement);
    if (statement.kind === 'evict') return await this.#evictor.endTagged(statement.tag);
    if (statement.kind === 'ticket') return await this.#readTicket();
    if (statement.kind === 'notify') return undefined;
    const { localTime, me } = await readHello(this.#db);
    if (statement.kind === 'time') return localTime.getTime();
    return `MongoDB database "${this.#db.databaseName}"${me ? ` at ${me}` : ''}`;
  }

  /**
   * Uses the primary's operation time as the ticket, since it increases with every write. We get it
   * from a read, because `hello` doesn't report it through `mongos`.
   */
  async #readTicket(): Promise<number> {
    const read = { find: tableName('jobs'), filter: { _id: '' }, singleBatch: true };
    const { t: seconds, i: increment } = Object(
      await this.#db.command(read, COMMAND_SETTINGS),
    ).operationTime;
    return seconds * OPERATIONS_PER_SECOND_MAX + increment;
  }

  async #runDurably(statement: TableStatement): Promise<unknown> {
    const { table } = statement;
    // Turn off the client's `timeoutMS`. In version 6 of the driver, it would override our short
    // timeout for a locked document.
    const settings = { ...DURABLE, ...(this.#db.client.options.timeoutMS && { timeoutMS: 0 }) };
    const collection = this.#db.collection<Document>(tableName(table), settings);
    const waitMs = realClock.now() < this.#laggingUntilMs ? LAGGING_WAIT_MS : ROW_WAIT_MS;
    try {
      return await new JobCollection(collection, table, { waitMs }).run(statement);
    } catch (error) {
      if (isUnconfirmed(error)) this.#laggingUntilMs = realClock.now() + LAGGING_FOR_MS;
      throw error;
    }
  }

  /**
   * After a timeout, evicts idle transactions, because a paused process may have been blocking the
   * write.
   */
  async #fail(cause: unknown): Promise<never> {
    const error = storeError(cause);
    if (error.code === 'deadline-exceeded') await this.#evictor.endIdle().catch(() => {});
    throw error;
  }
}
