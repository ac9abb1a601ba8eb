/**
 * Runs work in a transaction of Kysely, which is unsafe in two cases without this module:
 * - A statement after the end of the work, as after a failure within `Promise.all`, runs on its own or within the next
 *   transaction of the connection. Newer versions refuse it, but only when the commit or rollback has been answered.
 * - If the rollback times out in the client, the connection returns to the pool with its transaction open.
 *
 * So each transaction gets an executor of its own, which the guard may change. Objects of the user stay as they are.
 */
import { type Clock, inBackground, sleep } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';
import { endedError, queryOf } from './query.ts';

// biome-ignore lint/suspicious/noExplicitAny: transactions and results belong to Kysely.
type Any = any;

const ROLLBACK_PAUSE_MS = 100;

/** A plugin that changes nothing. Adding it makes Kysely create a separate executor. */
const NO_CHANGE = {
  transformQuery: ({ node }: Any) => node,
  transformResult: async ({ result }: Any) => result,
};

export interface KyselyWork<T> {
  /** Statements on `tx` are refused after this work has ended. */
  work(tx: Any): Promise<T>;
  /** Runs `work` within the transaction, and may use the connection before and after it. */
  around(connection: Any, work: () => Promise<T>): Promise<T>;
}

export function runOnKysely<T>(db: Any, { work, around }: KyselyWork<T>, clock: Clock): Promise<T> {
  const own = db.withPlugin(NO_CHANGE);
  const transaction = own.transaction();
  const executor = own.getExecutor();
  const statements = new Statements(executor);
  const transact = async (connection: Any, fail: (error: unknown) => void): Promise<T> => {
    let failure: { readonly error: unknown } | undefined;
    const run = (tx: Any): Promise<T> =>
      around(connection, () => statements.allowDuring(() => work(tx))).catch((error) => {
        failure = { error };
        throw error;
      });
    executor.provideConnection = (consumer: Any) => consumer(connection);
    try {
      return await transaction.execute(run);
    } catch (error) {
      // The caller gets the error now, but the connection stays out of the pool until it is rolled back. If Kysely
      // throws the error of the work, its own rollback has succeeded.
      fail(failure ? failure.error : error);
      if (!failure || failure.error !== error) await rollBack(connection, clock);
      throw error;
    }
  };
  return new Promise((resolve, reject) => {
    const provided = db.getExecutor().provideConnection((one: Any) => transact(one, reject));
    provided.then(resolve, reject);
  });
}

/** The statements of all objects that are derived from one transaction. */
class Statements {
  readonly #unfinished = new Set<Promise<unknown>>();
  #isIntercepted = false;
  #hasEnded = false;

  constructor(executor: Any) {
    const { withConnectionProvider } = executor;
    executor.withConnectionProvider = (provider: Any): unknown => {
      this.#isIntercepted = true;
      const provideConnection = (...args: unknown[]) => this.#send(provider, args);
      return withConnectionProvider.call(executor, { provideConnection });
    };
  }

  /** Waits for the statements that the work has begun, so that they come before the commit or rollback. */
  async allowDuring<T>(work: () => Promise<T>): Promise<T> {
    if (!this.#isIntercepted) throw unknownKysely();
    try {
      return await work();
    } finally {
      this.#hasEnded = true;
      await Promise.allSettled(this.#unfinished);
    }
  }

  async #send(provider: Any, args: readonly unknown[]): Promise<unknown> {
    if (this.#hasEnded) throw endedError();
    const statement = provider.provideConnection(...args);
    this.#unfinished.add(statement);
    return await statement.finally(() => this.#unfinished.delete(statement));
  }
}

/** Repeats the rollback until it is answered. After any error but a timeout the connection has failed, and the pool closes it. */
async function rollBack(connection: Any, clock: Clock): Promise<void> {
  for (;;) {
    try {
      await queryOf(connection)('rollback', []);
      return;
    } catch (error) {
      if (!/timeout|timed out/i.test(String(error))) return;
      await sleep(inBackground(clock), ROLLBACK_PAUSE_MS);
    }
  }
}

function unknownKysely(): HoldfastError {
  const text =
    'the guard cannot stop late statements of this version of Kysely: begin the transaction yourself, and call `guard.admit`';
  return new HoldfastError('resource-unsuitable', text);
}
