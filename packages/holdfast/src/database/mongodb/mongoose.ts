/** What Mongoose does around its own transactions: it passes the session on, and resets documents after a rollback. */
import { invalidArgument } from '../../model/errors.ts';
import type { Foreign } from '../orms/foreign.ts';
import type { Session } from './clients.ts';

/** The async contexts of work that is running. */
const running = new WeakSet<object>();
const confined = new WeakSet<object>();

/**
 * After a rollback, saved documents must count as changed again, or their next `save` writes nothing. Only
 * `connection.transaction` does that. Here it is given a session that it can neither repeat nor end.
 */
export function trackDocuments(
  connection: Foreign,
  session: Session,
  transact: () => Promise<void>,
): Promise<void> {
  const control = { withTransaction: (run: () => unknown) => run(), endSession: async () => {} };
  const view = new Proxy(session, {
    get: (_, key) => Reflect.get(control, key) ?? Reflect.get(session, key),
  });
  return connection.transaction.call({ base: {}, startSession: async () => view }, transact);
}

/** Mongoose has the storage if its option of the same name is on. Its models then find their session in it. */
export async function runWithSession<T>(
  connection: Foreign,
  session: Session,
  work: () => Promise<T>,
): Promise<T> {
  const storage = connection?.base.transactionAsyncLocalStorage;
  if (!storage) return await work();
  if (!confined.has(storage)) confine(storage);
  const context = { session };
  running.add(context);
  return await storage.run(context, work).finally(() => running.delete(context));
}

/** Within the work, `connection.transaction` would give all models a session that no token protects. */
function confine(storage: Foreign): void {
  const { run } = storage;
  confined.add(storage);
  storage.run = (next: Foreign, ...rest: unknown[]) => {
    const current = storage.getStore();
    if (
      running.has(current) &&
      !running.has(next) &&
      next?.session?.client === current.session.client
    )
      throw invalidArgument(
        'connection.transaction is not allowed here, because it would commit without the guard. The work is a transaction already: call your function directly',
      );
    return run.call(storage, next, ...rest);
  };
}
