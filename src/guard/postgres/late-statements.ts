/**
 * Keeps statements of Kysely and PGlite from running after the end of their transaction. Both refuse them only when the commit
 * or rollback has been answered. One whose turn comes before that, as after a failure within `Promise.all`, would be stored
 * on its own, without protection.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { HoldfastError } from '../../model/errors.ts';
import { queryOf } from './query.ts';

// biome-ignore lint/suspicious/noExplicitAny: transactions and results belong to the drivers.
type Any = any;

/** The methods that send a statement without the plugins of Kysely. */
const SENDING_METHODS = ['executeQuery', 'query', 'sql', 'exec'];

/** Runs work with a transaction that refuses statements after the work has ended. Settles when the earlier ones have run. */
export async function runAndDrain<T>(tx: Any, work: (tx: Any) => Promise<T>): Promise<T> {
  let hasEnded = false;
  const ensureOpen = (): void => {
    if (hasEnded) throw endedError();
  };
  try {
    return await work(checked(tx, ensureOpen));
  } finally {
    hasEnded = true;
    // The queue of Kysely lets a statement pass the others in the moment in which one has ended.
    await nextTurn();
    await queryOf(tx)('select', []).catch(() => {});
  }
}

function checked(tx: Any, ensureOpen: () => void): unknown {
  const plugin = {
    transformQuery: ({ node }: Any) => {
      ensureOpen();
      return node;
    },
    transformResult: async ({ result }: Any) => result,
  };
  const own = tx.withPlugin?.(plugin) ?? Object.create(tx);
  for (const name of SENDING_METHODS.filter((one) => typeof tx[one] === 'function')) {
    own[name] = async (...args: unknown[]): Promise<unknown> => {
      ensureOpen();
      return await tx[name](...args);
    };
  }
  return own;
}

export function endedError(): HoldfastError {
  const text = 'the transaction has ended: await each of its statements before the work returns';
  return new HoldfastError('closed', text);
}
