/**
 * Works around a leak in Prisma 6, which never returns a connection to the pool after a failed
 * commit or rollback. The guard has the database kill a paused process's transaction, so a few
 * pauses would permanently exhaust the pool. Prisma 7 doesn't have this leak.
 */
import type { Foreign } from '../../orms/foreign.ts';

const mended = new WeakSet<object>();

/**
 * Makes Prisma's `pg` adapter discard those connections. The client hides its adapter instance, so
 * we patch the class.
 */
export async function mendConnectionLeak(prisma: Foreign): Promise<void> {
  const factory = prisma._engineConfig?.adapter;
  if (!prisma._clientVersion?.startsWith('6.') || factory?.adapterName !== '@prisma/adapter-pg')
    return;
  // `connect` only creates an empty pool, so there's nothing to close.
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
