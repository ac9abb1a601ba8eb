/** The session as the work sees it. After its transaction, a plain session would commit each operation by itself. */
import { HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { Session } from './clients.ts';

const CONTROL: readonly PropertyKey[] = [
  'startTransaction',
  'withTransaction',
  'commitTransaction',
  'abortTransaction',
  'endSession',
  Symbol.asyncDispose,
];

/**
 * The driver reads `hasEnded` when an operation begins, and again right before it sends the command. The property throws
 * instead of being true, because Mongoose drops an ended session, and would save its documents without one.
 */
export function lendSession(session: Session, ensureOpen: () => void): Session {
  return new Proxy(session, {
    get(target, key) {
      if (key === 'hasEnded') ensureUsable(ensureOpen);
      return CONTROL.includes(key) ? () => refuseControl(key) : Reflect.get(target, key);
    },
  });
}

function ensureUsable(ensureOpen: () => void): void {
  try {
    ensureOpen();
  } catch (error) {
    if (!HoldfastError.is(error, 'closed')) throw error;
    throw new HoldfastError(
      'closed',
      `${error.message}. To use a document of Mongoose afterwards, call its $session(null)`,
    );
  }
}

function refuseControl(method: PropertyKey): never {
  throw invalidArgument(
    `session.${String(method)} is not allowed here: the guard commits when the work returns, and rolls back when it throws`,
  );
}
