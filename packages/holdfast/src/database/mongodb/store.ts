/** The collections for jobs. They are those of the driver, so no setting, plugin or implicit session of Mongoose applies. */
import { realClock } from '../../base/node/system.ts';
import type { Run, Store } from '../../jobs/store/contract.ts';
import type { Statement } from '../../jobs/store/statements.ts';
import { tableName } from '../tables/layout.ts';
import {
  COMMAND_SETTINGS,
  type Db,
  openCollection,
  readHello,
  type Session,
  TRANSACTION_SETTINGS,
} from './clients.ts';
import { isUnconfirmed, storeError } from './errors.ts';
import type { Evictor } from './eviction.ts';
import {
  type Document,
  JobCollection,
  ROW_WAIT_MS,
  type TableStatement,
} from './job-statements.ts';
import { requireTransaction } from './session.ts';
import { failingStuckWrites } from './stuck-writes.ts';

/** A failover cannot undo what is written or read with these settings. */
const DURABLE = {
  ...COMMAND_SETTINGS,
  readConcern: { level: 'majority' },
  writeConcern: TRANSACTION_SETTINGS.writeConcern,
};

/**
 * The server has one limit for the waits for a locked document and for a majority. A lagging majority would fail every
 * write, so after one such failure, writes get more time for a while.
 */
const LAGGING_WAIT_MS = 8_000;
const LAGGING_FOR_MS = 60_000;
/** This keeps a ticket within the range of safe integers. */
const OPERATIONS_PER_SECOND_MAX = 2 ** 20;

export class MongoStore implements Store {
  /**
   * The server writes documents one by one, and a repeated insert begins again with the first. On a busy server, a longer
   * insert would use up its time limit on the documents that it has already stored.
   */
  readonly insertRowsMax = 100;
  readonly insertsOneByOne = true;
  readonly #db: Db;
  readonly #evictor: Evictor;
  #laggingUntilMs = -Infinity;

  constructor(db: Db, evictor: Evictor) {
    this.#db = db;
    this.#evictor = evictor;
  }

  borrow<T>(use: (run: Run) => Promise<T>): Promise<T> {
    return use((statements) => failingStuckWrites(this.#db, () => this.#runAll(statements)));
  }

  join(tx: unknown): (statement: Statement) => Promise<unknown> {
    requireTransaction(tx);
    // After the end of its transaction, a session of the application would commit each operation by itself.
    return (statement) => this.runWithin(requireTransaction(tx), statement);
  }

  async runWithin(session: Session, statement: Statement): Promise<unknown> {
    if (!('table' in statement)) return await this.#runAlone(statement);
    const { table, kind } = statement;
    const result = await new JobCollection(openCollection(this.#db, tableName(table)), table, {
      session,
    }).run(statement);
    // A transaction also sees commits that no majority has yet. The caller will read why its update was refused, and must
    // find them too. A write that changes nothing waits for them.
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

  /** The primary's operation time increases with every write. Unlike `hello`, a read also reports it through `mongos`. */
  async #readTicket(): Promise<number> {
    const read = { find: tableName('jobs'), filter: { _id: '' }, singleBatch: true };
    const { t: seconds, i: increment } = Object(
      await this.#db.command(read, COMMAND_SETTINGS),
    ).operationTime;
    return seconds * OPERATIONS_PER_SECOND_MAX + increment;
  }

  async #runDurably(statement: TableStatement): Promise<unknown> {
    const { table } = statement;
    // In version 6 of the driver, the client's `timeoutMS` would replace the short wait for a document.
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

  /** The write may have waited for the transaction of a paused process. */
  async #fail(cause: unknown): Promise<never> {
    const error = storeError(cause);
    if (error.code === 'deadline-exceeded') await this.#evictor.endIdle().catch(() => {});
    throw error;
  }
}
