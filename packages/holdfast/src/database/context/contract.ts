/** An async context in which code that passes no `tx` finds its transaction. */
import type { Transaction } from '../transaction.ts';

/**
 * Where your code finds its current transaction: the module `typeorm-transactional`, the `TransactionHost` of
 * `@nestjs-cls/transactional`, or an async storage of your own that holds `tx`.
 */
export type TransactionContext =
  | { initializeTransactionalContext: unknown; runOnTransactionCommit: unknown }
  | { withTransaction: unknown; withoutTransaction: unknown }
  | { run(tx: unknown, callback: () => unknown): unknown; getStore(): unknown };

export interface Context {
  /** Calls `callback` right away, with this transaction as the current one, or with none. */
  run<T>(transaction: Transaction | undefined, callback: () => T): T;
  /** Whether the application's code would find this `tx`. */
  isCurrent(tx: unknown): boolean;
  /** Whether the application's code would find any transaction. */
  isInTransaction(): boolean;
}

/** What an ORM contributes to implicit transactions. */
export interface ContextSupport {
  /** Returns the ORM's own context, if the application uses it. */
  readonly findContext?: () => Context | undefined;
  /** Makes the ORM call `ensureNoExit` before it borrows a connection. It is called once for each pool. */
  closeExits(): void;
}
