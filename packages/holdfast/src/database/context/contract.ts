/** Types for the async contexts that let code find its transaction without being passed a `tx`. */
import type { Transaction } from '../transaction.ts';

/**
 * Where your code looks up its current transaction. Pass the `typeorm-transactional` module, the
 * `TransactionHost` from `@nestjs-cls/transactional`, or your own `AsyncLocalStorage` that holds
 * `tx`.
 */
export type TransactionContext =
  | { initializeTransactionalContext: unknown; runOnTransactionCommit: unknown }
  | { withTransaction: unknown; withoutTransaction: unknown }
  | { run(tx: unknown, callback: () => unknown): unknown; getStore(): unknown };

export interface Context {
  /**
   * Calls `callback` synchronously with this transaction as the current one. Pass `undefined` for
   * no transaction.
   */
  run<T>(transaction: Transaction | undefined, callback: () => T): T;
  /** Whether the application's code would find this `tx`. */
  isCurrent(tx: unknown): boolean;
  /** Whether the application's code would find any transaction. */
  isInTransaction(): boolean;
}

/** What an ORM's bridge provides to support implicit transactions. */
export interface ContextSupport {
  /** Returns the ORM's own context, if the application uses it. */
  readonly findContext?: () => Context | undefined;
  /**
   * Patches the ORM to call `ensureNoExit` before it borrows a connection. Called once per pool.
   */
  closeExits(): void;
}
