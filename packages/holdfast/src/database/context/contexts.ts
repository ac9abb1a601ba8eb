/** Makes the transaction of the work the current one: in the ORM's own context, and in that of the option `context`. */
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

  /** Errors: `invalid-argument`, `unsupported`. */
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
   * A call needs a connection of its own. If each request held one already, a burst of them would wait for each other.
   * The guard counts its own transactions to prevent that, but cannot count those of the application.
   */
  ensureNoEnclosingTransaction(): void {
    if (findTransaction(this.#pool) || !this.#isInTransaction()) return;
    throw invalidArgument(
      'this call was started within a transaction of yours, but would commit by itself, on a second connection. Take the lock first, and call your transactional code in its work. Or leave your transaction on purpose, with holdfast.outside(() => …)',
    );
  }

  /** A joined call that is within its transaction already keeps its context, which may be that of a savepoint. */
  enter<T>(transaction: Transaction, callback: () => T): T {
    if (!this.isInUse || findTransaction(this.#pool) === transaction) return callback();
    if (!poolsWithClosedExits.has(this.#pool)) this.#orm?.closeExits();
    poolsWithClosedExits.add(this.#pool);
    return this.#run(transaction, callback);
  }

  /** Many clients send a query only when it is awaited, which must happen outside, too. */
  outside<T>(callback: () => T): T {
    const start = (): T => {
      const result: Foreign = callback();
      return typeof result?.then === 'function' ? (Promise.resolve(result) as T) : result;
    };
    const isInside = findTransaction(this.#pool) || this.#isInTransaction();
    return isInside ? this.#run(undefined, start) : start();
  }

  /** Proves that each context holds the transaction across an `await`, and can be left. Errors: `unsupported`. */
  async probe(transaction: Transaction): Promise<void> {
    const contexts = this.#list();
    const holds = (context: Context) => context.isCurrent(transaction.tx);
    const follows = await this.enter(transaction, async () => {
      await undefined;
      return this.outside(() => !contexts.some(holds)) && contexts.every(holds);
    });
    if (!follows)
      throw unsuitableLibrary("its async context does not follow the guard's transaction");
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
      'context: expected the module typeorm-transactional, the TransactionHost of @nestjs-cls/transactional, or a storage with run(tx, callback) and getStore()',
    );
  }
}
