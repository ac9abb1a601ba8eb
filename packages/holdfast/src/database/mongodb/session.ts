/** Everything that depends on the driver's session internals, and the startup check for them. */

import { COMMAND_SETTINGS, type Db, type Session } from '../../backend/mongodb/driver.ts';
import { CODES, hasCode } from '../../backend/mongodb/errors.ts';
import { invalidArgument } from '../../model/errors.ts';
import { MARKS, openCollection, TRANSACTION_SETTINGS } from './clients.ts';
import { versionError } from './errors.ts';

/**
 * Uniquely identifies a transaction. The driver reuses session IDs, but always with a higher
 * transaction number.
 */
export interface TransactionId {
  readonly _id: unknown;
  readonly number: number;
}

const CONTROL: readonly PropertyKey[] = [
  'startTransaction',
  'withTransaction',
  'commitTransaction',
  'abortTransaction',
  'endSession',
  Symbol.asyncDispose,
];
/** `TransactionTooOld`, `NoSuchTransaction`, and `TransactionCommitted`. */
const NOT_OPEN = [225, 251, 256];

/**
 * Wraps a session for use in a callback. Once its transaction is over, a plain session would
 * autocommit each operation. The driver reads `hasEnded` when an operation starts, and again just
 * before sending the command. Each read calls `check`, which can reject the operation by throwing
 * or by returning `'ended'`.
 */
export function lendSession(session: Session, check: () => unknown): Session {
  return new Proxy(session, {
    get(target, key) {
      if (key === 'hasEnded' && check() === 'ended') return true;
      return CONTROL.includes(key) ? () => throwControlError(key) : Reflect.get(target, key);
    },
  });
}

/** Throws `invalid-argument` unless `tx` is a session with an open transaction. */
export function requireTransaction(tx: unknown): Session {
  const session = tx as Session | undefined;
  if (typeof session?.inTransaction === 'function' && session.inTransaction()) return session;
  throw invalidArgument('`tx` must be a session with an open transaction.');
}

function throwControlError(method: PropertyKey): never {
  throw invalidArgument(
    `session.${String(method)} isn't allowed here. Holdfast commits when the callback returns and rolls back when it throws.`,
  );
}

/**
 * Returns the transaction's ID and reserves its number right away. Otherwise, the driver would
 * reuse the number if this transaction sent nothing.
 */
export function identifyTransaction(session: Session): TransactionId {
  const key = findIncrementKey(session)!;
  session.serverSession.txnNumber += Reflect.get(session, key);
  Reflect.set(session, key, 0);
  return { _id: session.id.id, number: session.serverSession.txnNumber };
}

/** In early releases of version 6, the key is a symbol. */
function findIncrementKey(session: Session): string | symbol | undefined {
  return Reflect.ownKeys(session).find((key) => String(key).includes('txnNumberIncrement'));
}

/**
 * Aborts a transaction, which can belong to any process with the same database user. The server
 * first waits up to `maxTimeMS` for that session's running operation.
 */
export async function abortTransaction(
  db: Db,
  { _id, number }: TransactionId,
  maxTimeMS: number,
): Promise<'aborted' | 'not open' | 'busy'> {
  const own = db.client.startSession();
  const session = Object.create(own, {
    serverSession: { value: { id: { id: _id }, txnNumber: number } },
  });
  try {
    await db
      .admin()
      .command(
        { abortTransaction: 1, maxTimeMS, writeConcern: { w: 1 } },
        { ...COMMAND_SETTINGS, session },
      );
    return 'aborted';
  } catch (error) {
    if (hasCode(error, CODES.maxTimeExpired)) return 'busy';
    if (hasCode(error, ...NOT_OPEN)) return 'not open';
    throw error;
  } finally {
    await own.endSession();
  }
}

/**
 * Checks whether one of the session's commands hit a network error. That command may have started a
 * transaction, or may still be running.
 */
export function hasLostCommand(session: Session): boolean {
  return session.serverSession.isDirty;
}

/**
 * Kills one of our own sessions, along with its operation and transaction. We mark it dirty so that
 * the driver won't reuse it, which makes a delayed kill harmless.
 */
export function killSession(db: Db, session: Session): Promise<unknown> {
  session.serverSession.isDirty = true;
  return db.admin().command({ killSessions: [session.id] }, COMMAND_SETTINGS);
}

/**
 * Throws `unsupported` if the driver's sessions don't work the way we expect. Sharded clusters skip
 * the abort check, because the abort may reach a router that doesn't know the transaction.
 */
export async function probeSessions(db: Db, isSharded: boolean): Promise<void> {
  const read = (session: Session) => openCollection(db, MARKS).findOne({ _id: '' }, { session });
  const session = db.client.startSession();
  try {
    if (session.serverSession?.isDirty !== false || !findIncrementKey(session))
      throw versionError('mongodb', 'has unrecognized session internals');
    session.startTransaction(TRANSACTION_SETTINGS);
    const id = identifyTransaction(session);
    let checks = 0;
    await read(lendSession(session, () => checks++));
    if (checks < 2)
      throw versionError('mongodb', "doesn't check a session before sending a command");
    if (!isSharded && (await abortTransaction(db, id, 0)) !== 'aborted')
      throw versionError('mongodb', "can't abort another lock holder's transaction");
  } finally {
    await session.endSession();
  }
}
