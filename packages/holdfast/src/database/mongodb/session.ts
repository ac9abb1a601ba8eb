/** All that the guard does with the internals of the driver's sessions, and the probe for them. */
import { invalidArgument } from '../../model/errors.ts';
import {
  COMMAND_SETTINGS,
  type Db,
  MARKS,
  openCollection,
  type Session,
  TRANSACTION_SETTINGS,
} from './clients.ts';
import { CODES, hasCode, versionError } from './errors.ts';

/** Names one transaction forever. The driver reuses the id of a session, but with a higher number. */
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
/** `TransactionTooOld`, `NoSuchTransaction` and `TransactionCommitted`. */
const NOT_OPEN = [225, 251, 256];

/**
 * Returns the session as the work sees it. After its transaction, a plain session would commit each operation by itself.
 * The driver reads `hasEnded` when an operation begins, and again right before it sends the command. Each read calls
 * `check`, which refuses the operation by throwing, or by returning `'ended'`.
 */
export function lendSession(session: Session, check: () => unknown): Session {
  return new Proxy(session, {
    get(target, key) {
      if (key === 'hasEnded' && check() === 'ended') return true;
      return CONTROL.includes(key) ? () => throwControlError(key) : Reflect.get(target, key);
    },
  });
}

/** Errors: `invalid-argument`. */
export function requireTransaction(tx: unknown): Session {
  const session = tx as Session | undefined;
  if (typeof session?.inTransaction === 'function' && session.inTransaction()) return session;
  throw invalidArgument('tx: expected a session whose transaction has begun');
}

function throwControlError(method: PropertyKey): never {
  throw invalidArgument(
    `session.${String(method)} is not allowed here: the guard commits when the work returns, and rolls back when it throws`,
  );
}

/** Uses up the transaction's number at once. The driver would give it to the next transaction if this one sent nothing. */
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
 * Aborts a transaction of any process with the same database user. The server first waits up to `maxTimeMS` for the
 * running operation of that session.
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

/** Whether a command of this session was lost in the network. It may have begun a transaction, or still be running. */
export function hasLostCommand(session: Session): boolean {
  return session.serverSession.isDirty;
}

/** Ends the operation and the transaction of an own session. The driver will not reuse it, so a late kill is harmless. */
export function killSession(db: Db, session: Session): Promise<unknown> {
  session.serverSession.isDirty = true;
  return db.admin().command({ killSessions: [session.id] }, COMMAND_SETTINGS);
}

/** With shards, the abort may reach a router that does not know the transaction. Errors: `unsupported`. */
export async function probeSessions(db: Db, isSharded: boolean): Promise<void> {
  const read = (session: Session) => openCollection(db, MARKS).findOne({ _id: '' }, { session });
  const session = db.client.startSession();
  try {
    if (session.serverSession?.isDirty !== false || !findIncrementKey(session))
      throw versionError('mongodb', 'has sessions of an unknown shape');
    session.startTransaction(TRANSACTION_SETTINGS);
    const id = identifyTransaction(session);
    let checks = 0;
    await read(lendSession(session, () => checks++));
    if (checks < 2)
      throw versionError('mongodb', 'does not check a session before it sends a command');
    if (!isSharded && (await abortTransaction(db, id, 0)) !== 'aborted')
      throw versionError('mongodb', 'cannot end the transaction of another holder');
  } finally {
    await session.endSession();
  }
}
