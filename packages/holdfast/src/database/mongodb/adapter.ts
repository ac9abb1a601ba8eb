/**
 * The adapter for MongoDB. A write locks the document of a mark. MongoDB never waits for such a lock: the write fails if
 * another transaction has it, or has changed the document since this one's snapshot. So a transaction that gets the lock
 * sees all that earlier holders have committed.
 */
import { errorMessage, HoldfastError, invalidArgument } from '../../model/errors.ts';
import type { BuiltInAdapter } from '../adapter/built-in.ts';
import type { Driver, Session } from './clients.ts';
import { runWithSession, trackDocuments } from './mongoose.ts';
import { lendSession } from './session.ts';

export const COLLECTION = 'holdfast_marks';
const TRANSACTION = {
  readConcern: { level: 'snapshot' },
  writeConcern: { w: 'majority' },
  readPreference: 'primary',
};
/** The driver's default, for a pool without a limit. */
const POOL_SIZE = 100;
/** `LockTimeout`, `WriteConflict` and `SnapshotUnavailable`. */
const CONFLICTS: readonly number[] = [24, 112, 246];

export function mongoAdapter({ db, mongoose }: Driver): BuiltInAdapter<Session> {
  const marks = db.collection(COLLECTION, { readPreference: 'primary' });
  const lastRequests = new WeakMap<Session, Promise<unknown>>();
  const track = <T>(session: Session, request: Promise<T>): Promise<T> => {
    lastRequests.set(session, request);
    return request.catch(explainRollback);
  };
  const lock = async (session: Session, _id: string, change: object) => {
    // An update that changes nothing takes no lock.
    const update = { ...change, $inc: { uses: 1 } };
    return (
      await track(session, marks.findOneAndUpdate({ _id }, update, { session, upsert: true }))
    )?.mark;
  };
  return {
    name: 'mongodb',
    pool: db.client,
    poolSize: db.client.options.maxPoolSize || POOL_SIZE,
    tracksChanges: mongoose !== undefined,
    async transaction(body, { ensureOpen, signal }) {
      const session = db.client.startSession();
      const lent = lendSession(session, ensureOpen);
      const transact = async (): Promise<void> => {
        session.startTransaction(TRANSACTION);
        await body(lent);
        await session.commitTransaction().catch(explainRollback);
      };
      try {
        await (mongoose ? trackDocuments(mongoose, session, transact) : transact());
      } finally {
        if (signal.aborted) {
          // An abort would wait for the running operation. Before the first answer, the driver would not even send it.
          await Promise.allSettled([
            db.admin().command({ killSessions: [session.id] }),
            lastRequests.get(lent),
          ]);
        }
        await session.endSession();
      }
    },
    async aroundWork(session, work) {
      try {
        return await runWithSession(mongoose, session, work);
      } catch (error) {
        return explainRollback(error);
      }
    },
    async adopt(own) {
      if ((own as Partial<Session>)?.inTransaction?.()) return own as Session;
      throw invalidArgument('tx: expected a session whose transaction has begun');
    },
    lockMark: (session, _id) => lock(session, _id, {}),
    swapMark: (session, _id, mark) => lock(session, _id, { $set: { mark } }),
    readMark: async (session, _id) =>
      (await track(session, marks.findOne({ _id }, { session })))?.mark,
    saveMark: (session, _id, mark) =>
      track(session, marks.updateOne({ _id }, { $set: { mark } }, { session })),
    async listMarks(session, after, limit) {
      const cursor = marks.find({ _id: { $gt: after } }, { session, limit, sort: { _id: 1 } });
      return (await track(session, cursor.toArray())).map(({ _id, mark }) => ({ key: _id, mark }));
    },
    deleteMark: (session, _id) => track(session, marks.deleteOne({ _id }, { session })),
  };
}

/** MongoDB labels the errors after which a transaction has certainly not committed. Others stay as they are. */
function explainRollback(cause: unknown): never {
  const error = Object(cause);
  if (!error.hasErrorLabel?.('TransientTransactionError')) throw cause;
  if (CONFLICTS.includes(error.code)) {
    const text =
      'MongoDB has rolled back, because another writer has changed the same document or taken a joined lock: try again, and take all locks at once with withLock([a, b], work)';
    throw new HoldfastError('conflict', text, { cause });
  }
  const text = `MongoDB has rolled back, as it does after a failed operation, a lost connection, or transactionLifetimeLimitSeconds: ${errorMessage(cause)}`;
  throw new HoldfastError('unavailable', text, { cause });
}
