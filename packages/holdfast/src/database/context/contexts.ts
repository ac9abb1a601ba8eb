/**
 * Supports implicit transactions, where code finds its transaction through async context instead of
 * a `tx` argument. This sets the current transaction both in the ORM's own context and in the one
 * passed as the `context` option.
 */
import { invalidArgument } from '../../model/errors.ts';
import type { SqlClient } from '../orms/bridge.ts';
import { type Foreign, unsuitableLibrary } from '../orms/foreign.ts';
import { findPrismaContext } from '../orms/prisma.ts';
import type { Transaction } from '../transaction.ts';
import type { Context, ContextSupport } from './contract.ts';
import { nestjsClsContext } from './nestjs-cls.ts';
import { findTransaction, runInScope } from './scope.ts';
import { typeormTransactionalContext } from './typeorm-transactional.ts';

const poolsWithClosedExits = new WeakSet<object>();

export class Contexts {
  readonly #pool: object;
  readonly #orm: ContextSupport | undefined;
  readonly #given: Context | undefined;
  readonly #prisma: Context | undefined;

  /** Throws `invalid-argument` or `unsupported` if the context or the client can't be used. */
  constructor(pool: object, option: unknown, sql: SqlClient | undefined) {
    this.#pool = pool;
    this.#orm = sql?.bridge;
    this.#given = option === undefined ? undefined : this.#recognize(option, sql?.client);
    this.#prisma = findPrismaContext(sql?.client, option !== undefined);
  }

  get isInUse(): boolean {
    return Boolean(this.#given ?? this.#prisma ?? this.#orm?.findContext?.());
  }

  /**
   * Rejects a call that's made inside one of the application's own transactions. The call needs its
   * own connection, so a burst of requests that each already hold one could deadlock the pool. The
   * guard prevents that for its own transactions by counting them, but it can't count the
   * application's.
   */
  ensureNoEnclosingTransaction(): void {
    if (findTransaction(this.#pool) || !this.#isInTransaction()) return;
    throw invalidArgument(
      'This call was made inside one of your own transactions, but it would commit separately on a second connection. Take the lock first and call your transactional code from its callback. If you do want a separate transaction, wrap the call in holdfast.outside(() => …).',
    );
  }

  /**
   * Runs the callback with `transaction` as the current transaction. If it already is, as in a
   * joined call, we keep the existing context because that may point to a savepoint.
   */
  enter<T>(transaction: Transaction, callback: () => T): T {
    if (!this.isInUse || findTransaction(this.#pool) === transaction) return callback();
    if (!poolsWithClosedExits.has(this.#pool)) this.#orm?.closeExits();
    poolsWithClosedExits.add(this.#pool);
    return this.#run(transaction, callback);
  }

  /**
   * Runs the callback with no current transaction. Many clients don't send a query until it's
   * awaited, so a returned query has to be started here too.
   */
  outside<T>(callback: () => T): T {
    const start = (): T => {
      const result: Foreign = callback();
      return typeof result?.then === 'function' ? (Promise.resolve(result) as T) : result;
    };
    const isInside = findTransaction(this.#pool) || this.#isInTransaction();
    return isInside ? this.#run(undefined, start) : start();
  }

  /**
   * Checks that every context keeps the transaction across an `await`, and that `outside` leaves
   * it. Throws `unsupported` otherwise.
   */
  async probe(transaction: Transaction): Promise<void> {
    const contexts = this.#list();
    const holds = (context: Context) => context.isCurrent(transaction.tx);
    const follows = await this.enter(transaction, async () => {
      await undefined;
      return this.outside(() => !contexts.some(holds)) && contexts.every(holds);
    });
    if (!follows)
      throw unsuitableLibrary("its async context doesn't keep track of Holdfast's transaction");
  }

  #isInTransaction(): boolean {
    return this.isInUse && this.#list().some((context) => context.isInTransaction());
  }

  #list(): Context[] {
    return [this.#orm?.findContext?.(), this.#prisma, this.#given].filter(
      (context) => context !== undefined,
    );
  }

  #run<T>(transaction: Transaction | undefined, callback: () => T): T {
    const nested = this.#list().reduce(
      (inner, context) => () => context.run(transaction, inner),
      callback,
    );
    return runInScope(this.#pool, transaction, nested);
  }

  #recognize(option: Foreign, client: unknown): Context {
    if (option?.initializeTransactionalContext)
      return typeormTransactionalContext(option, client, (callback) => this.outside(callback));
    if (option?.withTransaction) return nestjsClsContext(option);
    if (option?.run && option.getStore)
      return {
        run: (transaction, callback) => option.run(transaction?.tx, callback),
        isCurrent: (tx) => option.getStore() === tx,
        isInTransaction: () => (option.getStore() ?? client) !== client,
      };
    throw invalidArgument(
      '`context` must be the typeorm-transactional module, the TransactionHost from @nestjs-cls/transactional, or an object with run(tx, callback) and getStore() methods.',
    );
  }
}
