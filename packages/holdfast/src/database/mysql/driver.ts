/** What the guard for MySQL needs from a client. */
import type { Transact } from '../orms/bridge.ts';

type Rows = readonly Readonly<Record<string, unknown>>[];
export type Query = (text: string) => Promise<Rows>;

export interface Driver {
  /** Identifies the pool. */
  readonly pool: object;
  readonly poolSize?: number | undefined;
  readonly tracksChanges?: boolean | undefined;
  /** Lends a connection that is in no transaction. */
  borrow<T>(use: (connection: Connection) => Promise<T>): Promise<T>;
}

export interface Connection {
  /** Sends a statement of the guard. */
  readonly query: Query;
  /** The server's number of the connection, if the client reveals it. */
  readonly id?: number;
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

/** A literal that means the same in every `sql_mode`. */
export function literal(text: string): string {
  return `_utf8mb4 x'${Buffer.from(text).toString('hex')}'`;
}

/** Clients return some texts as bytes. */
export function toText(value: unknown): string {
  return String(value instanceof Uint8Array ? Buffer.from(value) : value);
}
