/**
 * Keeps statements of Kysely and PGlite from running after the end of their transaction. Both refuse them only when the commit
 * or rollback has been answered. One whose turn comes before that, as after a failure within `Promise.all`, would be stored
 * on its own, without protection.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { HoldfastError } from '../../model/errors.ts';
import { OWN_QUERY_ID, queryOf } from './query.ts';

// biome-ignore lint/suspicious/noExplicitAny: transactions and results belong to the drivers.
type Any = any;

type Work<T> = (tx: Any) => Promise<T>;

/** Runs work with a transaction of PGlite that refuses statements after the work has ended. */
export async function runOnPgLite<T>(tx: Any, work: Work<T>): Promise<T> {
  let hasEnded = false;
  const own = Object.create(tx);
  for (const name of ['query', 'sql', 'exec'].filter((one) => one in tx)) {
    own[name] = (...args: unknown[]) =>
      hasEnded ? Promise.reject(endedError()) : tx[name](...args);
  }
  try {
    return await work(own);
  } finally {
    hasEnded = true;
    await drain(tx);
  }
}

/**
 * Refuses late statements at the connection, the only part that all objects derived from a transaction of Kysely share. The
 * pool reuses it, so this lasts only until the commit or rollback has been answered.
 */
export class KyselyConnection {
  #reopen: (() => void) | undefined;

  async run<T>(tx: Any, work: Work<T>): Promise<T> {
    const connection = await tx.getExecutor().provideConnection(async (own: Any) => own);
    try {
      return await work(tx);
    } finally {
      await drain(tx);
      this.#close(connection);
    }
  }

  /** Idempotent. */
  reopen(): void {
    this.#reopen?.();
    this.#reopen = undefined;
  }

  #close(connection: Any): void {
    const { executeQuery, streamQuery } = connection;
    this.#reopen = () => Object.assign(connection, { executeQuery, streamQuery });
    connection.streamQuery = () => {
      throw endedError();
    };
    connection.executeQuery = async (query: Any, ...rest: unknown[]): Promise<unknown> => {
      const isLast = query.sql === 'commit' || query.sql === 'rollback';
      if (!isLast && query.queryId?.queryId !== OWN_QUERY_ID) throw endedError();
      const result = await executeQuery.call(connection, query, ...rest);
      // Not after a failed commit, which a rollback follows.
      if (isLast) this.reopen();
      return result;
    };
  }
}

/** Waits for the statements that are queued. */
async function drain(tx: Any): Promise<void> {
  // The queue of Kysely lets a statement pass the others in the moment in which one has ended.
  await nextTurn();
  await queryOf(tx)('select', []).catch(() => {});
}

export function endedError(): HoldfastError {
  const text = 'the transaction has ended: await each of its statements before the work returns';
  return new HoldfastError('closed', text);
}
