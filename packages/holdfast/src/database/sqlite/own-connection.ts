/** The connection that the guard owns. Its transactions and the statements for jobs take turns on it. */
import { Connection, type SqliteDatabase } from './connection.ts';
import { Pace } from './pace.ts';
import { applySettings } from './settings.ts';

export class OwnConnection extends Connection {
  readonly pace: Pace;
  readonly #schema: string | undefined;
  #isSetUp = false;

  constructor(database: SqliteDatabase, schema: string | undefined) {
    super(database);
    this.pace = Pace.of(this.findFile() ?? '');
    this.#schema = schema;
  }

  /** The setup can find the file busy too. As a part of the first statement, it is then tried again. */
  setUp(): void {
    if (this.#isSetUp) return;
    applySettings(this);
    try {
      if (this.#schema) this.database.exec(`begin exclusive; ${this.#schema}; commit`);
    } finally {
      this.#rollBack();
    }
    this.#isSetUp = true;
  }

  begin(): void {
    this.setUp();
    // Without a write-ahead log, the commit of an `immediate` transaction would have to wait for readers.
    this.database.exec('begin exclusive');
    this.pace.noteLock();
  }

  /** Rolls back, unless the transaction has ended. */
  end(): void {
    this.#rollBack();
    this.pace.noteUnlock();
  }

  #rollBack(): void {
    if (this.isInTransaction) this.database.exec('rollback');
  }
}
