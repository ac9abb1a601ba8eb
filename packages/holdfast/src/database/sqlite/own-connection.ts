/**
 * The connection that the guard owns. Guarded transactions and job statements take turns using it.
 */
import { SqliteConnection, type SqliteDatabase } from './connection.ts';
import { Pace } from './pace.ts';
import { applySettings } from './settings.ts';

export class OwnConnection extends SqliteConnection {
  readonly pace: Pace;
  readonly #schema: string | undefined;
  #isSetUp = false;

  constructor(database: SqliteDatabase, schema: string | undefined) {
    super(database);
    this.pace = Pace.of(this.findFile() ?? '');
    this.#schema = schema;
  }

  /**
   * Applies the settings and creates the tables. This runs as part of the first statement, so that
   * it's also retried if the file is busy.
   */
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
    // Without a write-ahead log, an `immediate` transaction would have to wait for readers when it
    // commits.
    this.database.exec('begin exclusive');
    this.pace.noteLock();
  }

  /** Runs Holdfast's own statements in one transaction. Fails if the file is busy. */
  commit<T>(statements: () => T): T {
    this.begin();
    try {
      const result = statements();
      this.database.exec('commit');
      return result;
    } finally {
      this.end();
    }
  }

  /** Rolls back if the transaction is still open. */
  end(): void {
    this.#rollBack();
    this.pace.noteUnlock();
  }

  #rollBack(): void {
    if (this.isInTransaction) this.database.exec('rollback');
  }
}
