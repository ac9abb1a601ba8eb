/**
 * Prisma 6 never returns a connection to its pool after a failed commit or rollback. The guard lets the database end the
 * transaction of a paused process, so a few pauses would use up the pool for good. Prisma 7 has no such leak.
 */
import type { Foreign } from '../../orms/foreign.ts';

const mended = new WeakSet<object>();

/** Makes the adapter for `pg` discard those connections. A client hides its adapter, so this changes the adapter's class. */
export async function mendConnectionLeak(prisma: Foreign): Promise<void> {
  const factory = prisma._engineConfig?.adapter;
  if (!prisma._clientVersion?.startsWith('6.') || factory?.adapterName !== '@prisma/adapter-pg')
    return;
  // `connect` only makes a pool, which has no connections and need not be ended.
  const prototype = Object.getPrototypeOf(await new factory.constructor({}).connect());
  if (mended.has(prototype)) return;
  mended.add(prototype);
  const { startTransaction } = prototype;
  prototype.startTransaction = async function (...args: unknown[]) {
    const transaction = await startTransaction.apply(this, args);
    discardAfterFailedEnd(transaction);
    return transaction;
  };
}

function discardAfterFailedEnd(transaction: Foreign): void {
  const { client, executeRaw } = transaction;
  transaction.executeRaw = async (query: { readonly sql: string }) => {
    try {
      return await executeRaw.call(transaction, query);
    } catch (error) {
      if (query.sql === 'COMMIT' || query.sql === 'ROLLBACK') {
        client.release(error);
        // A second release would throw, and a later 6.x may send one.
        client.release = () => {};
      }
      throw error;
    }
  };
}
