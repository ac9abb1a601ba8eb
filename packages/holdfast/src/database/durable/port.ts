/** What `once`, `job` and `effect` need of a database: transactions, and texts under keys in them. */
import type { VerifiedGrants } from '../../guard/grants/grant-verifier.ts';

type Text = string | null | undefined;

/** The methods have the meaning of those for marks in `DatabaseAdapter`. */
export interface Texts {
  lock(key: string): Promise<Text>;
  read(key: string): Promise<Text>;
  save(key: string, text: string): Promise<unknown>;
  swap(key: string, text: string): Promise<Text>;
  list(after: string, limit: number): Promise<readonly (readonly [key: string, text: string])[]>;
  /** Locks the key itself. */
  delete(key: string): Promise<unknown>;
}

export interface PortTransaction<Tx> {
  readonly texts: Texts;
  work<T>(work: (tx: Tx) => T | PromiseLike<T>): Promise<T>;
  /** Whether the work has thrown this error of its own accord. */
  isWorkError(error: unknown): boolean;
  /** Calls `listener` when the transaction has given up its connection, even if its work hangs. */
  onEnd(listener: () => void): void;
  /** The time since the start of the database, where a restart can look like the idle limit. */
  uptimeMs?(): Promise<number>;
}

export interface PortRequest {
  readonly grants?: VerifiedGrants | undefined;
  /** Rolls the transaction back. */
  readonly signal?: AbortSignal | undefined;
  /** Whether work of the user may run, which needs the isolation level of the guard. */
  readonly hasWork?: boolean;
  /** The TTL of the job. A worker that is paused in this transaction should not block its successor for longer. */
  readonly ttlMs?: number | undefined;
}

/** Commits durably, or rolls back if `body` rejects. */
export type Port<Tx> = <T>(
  request: PortRequest,
  body: (open: PortTransaction<Tx>) => Promise<T>,
) => Promise<T>;
