/**
 * What a database supplies to the guard. A dialect knows statements and errors. The guard decides everything else: which
 * locks to take, when to stop, and what to repeat. This contract is private; the public one is `adapter/contract.ts`.
 */

import type { ClientContext } from '../client/context.ts';
import type { Log } from '../client/log.ts';
import type { GrantVerifier } from '../guard/grants/grant-verifier.ts';
import type { LockGrant } from '../guard/grants/verified-grant.ts';
import type { Pruning, Sweep } from '../guard/marks/pruning.ts';
import type { Store } from '../jobs/store/contract.ts';
import type { Statement } from '../jobs/store/statements.ts';
import type { TokenCheck, Transaction, TransactionDriver } from './transaction.ts';

export interface Dialect {
  /** The object that owns the connections. Guards with the same one share `poolSize`. */
  readonly pool: object;
  readonly poolSize: number;
  /** Whether the client remembers which objects it has saved. After a rollback, it would not save them again. */
  readonly tracksChanges: boolean;
  readonly transactionLocks?: TransactionLocks | undefined;
  /** The tables for jobs. An adapter of the user has none. */
  readonly store: Store | undefined;
  /** Prepares the database, and proves that the client works as the guard expects. */
  open(): Promise<void>;
  /** Fails with `backend-mismatch` if the database has the tokens of another backend. */
  checkBackend(backendId: string): Promise<void>;
  /** Whether a backend is installed in this schema of the database. */
  hasBackend?(schema?: string): Promise<boolean>;
  /** Sends nothing before the connection's `transact`. */
  createConnection(transaction: Transaction): Connection;
  /** Runs before a grant's transaction, and records the grant's backend ID if that hasn't happened yet. */
  pinBackendId?(grant: LockGrant, limits: Limits): Promise<void>;
  /** Admits grants in a transaction that the application has begun. */
  checkForeignToken(tx: unknown, tokenCheck: TokenCheck): Promise<void>;
  /** Forgets unused marks. Returns false if more are left. */
  prune(sweep: Sweep): Promise<boolean>;
  /** Throws if this database, as it is set up, cannot join a lock to a transaction. */
  ensureCanJoin?(): void;
  /** Throws if a transaction would refuse this callback. A schedule and an effect ask before they begin. */
  checkCallback?(callback: unknown): void;
  /** Runs `callback` outside the async context in which a library finds the guard's transaction. */
  outside?<T>(callback: () => T): T;
  close?(): unknown;
}

/** The statements of one transaction. Names of locks include their namespace. */
export interface Connection extends TransactionDriver {
  /** The marks of an adapter. */
  readonly texts?: Texts;
  runOnTables(statements: readonly Statement[]): Promise<unknown[]>;
  /** Like `runOnTables`, but the statements may travel with the commit. */
  runBeforeCommit(statements: readonly Statement[]): unknown;
  /** Admits further grants during the work. */
  checkToken(tokenCheck: TokenCheck): Promise<void>;
  /** Takes further transaction locks, in this order. Returns false, and takes none, if one of them needs a lease. */
  tryHold?(names: readonly string[], waitMs: number): Promise<boolean>;
  /** Returns one of these joined names that a rollback to a savepoint has released. */
  findReleased(names: readonly string[]): Promise<Text>;
}

/** Where the backend is in the guarded database, a transaction can hold names by itself: one commit, and no lease. */
export interface TransactionLocks {
  /** The ID of the backend, once `locate` has found that transactions can hold its names. */
  readonly backendId: string | undefined;
  locate(): Promise<unknown>;
}

export type Text = string | null | undefined;

/** Texts under keys, in one transaction. The methods have the meaning of those for marks in `DatabaseAdapter`. */
export interface Texts {
  lock(key: string): Promise<Text>;
  read(key: string): Promise<Text>;
  save(key: string, text: string): Promise<unknown>;
  list(after: string, limit: number): Promise<readonly (readonly [key: string, text: string])[]>;
  /** Locks the key itself. */
  delete(key: string): Promise<unknown>;
}

export interface Limits {
  readonly waitMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** What the guard supplies to its dialect. */
export interface DialectHost {
  readonly verifier: GrantVerifier;
  readonly log: Log;
  readonly pruning: Pruning | undefined;
  /** The inner parts of the client that takes the locks. A client of Kubernetes Leases does not show them. */
  readonly context: ClientContext | undefined;
}
