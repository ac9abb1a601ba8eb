/** What the guard for MySQL needs from a client. */

import type { Clock } from '../../base/clock.ts';
import type { Random } from '../../base/random.ts';
import type { Transact } from '../orms/bridge.ts';

export type Query = (text: string) => Promise<Result>;

export interface Result {
  /** The rows of a select, in the form that the client's settings give them. */
  readonly rows: readonly unknown[];
  /** The number of rows that a write has changed. */
  readonly changed: number;
}

/** What all transactions of a guard share. */
export interface Server {
  readonly driver: Driver;
  readonly clock: Clock;
  readonly random: Random;
  readonly isMariaDb: boolean;
  /** The name of the setting for the isolation level. */
  readonly isolationSetting: string;
}

export interface Driver {
  /** Identifies the pool. */
  readonly pool: object;
  readonly poolSize?: number | undefined;
  readonly tracksChanges?: boolean | undefined;
  /** Lends a connection that is in no transaction. */
  borrow<T>(use: (connection: Connection) => Promise<T>): Promise<T>;
  /**
   * Opens a connection beside the pool, like the one that was last borrowed, and closes it when the signal aborts. It is
   * absent if the client hides its settings.
   */
  readonly connect?: (signal: AbortSignal) => Promise<Query>;
}

export interface Connection {
  /** Sends a statement of the guard. */
  readonly query: Query;
  /** Closes the socket, if the client can. */
  destroy?(): void;
  /** Calls `transact` with the client's transaction object, whose statements all go through `gate`. */
  wrap(gate: StatementGate, transact: Transact): Promise<unknown>;
}

export interface StatementGate {
  /** Calls `send` after the earlier statements have ended, unless the statement is refused. */
  run<T>(text: string, send: () => Promise<T>): Promise<T>;
  /** Whether this is a library's own `begin`, `commit` or `rollback`, which the driver answers without sending it. */
  isLibraryControl(text: string): boolean;
  /** Reports that the database has ended the transaction. */
  lose(cause: unknown): void;
}
