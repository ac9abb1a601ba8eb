/** The collection that stores locks in MongoDB, and what the guard has to know about it before the backend is loaded. */
import type { Properties } from '../contract.ts';
import { META, WAITERS_MAX } from '../rows/store.ts';
import { COMMAND_SETTINGS, type Db } from './driver.ts';
import { storeError } from './errors.ts';

export const LOCKS = 'holdfast_locks';

export const PROPERTIES: Properties = {
  name: 'mongodb',
  allowsPermanentRecords: false,
  permanentRecordsProblem:
    'MongoDB keeps all locks in one document, which has no room for permanent data. Keep this data in one of your own collections instead.',
  waitersMax: WAITERS_MAX,
};

/** Checks whether any process has opened the lock backend. */
export async function isInstalled(db: Db): Promise<boolean> {
  const finding = db
    .collection(LOCKS, COMMAND_SETTINGS)
    .findOne({ [META]: { $exists: true } }, { projection: { _id: 1 } });
  return (await finding.catch((error) => Promise.reject(storeError(error)))) !== null;
}
