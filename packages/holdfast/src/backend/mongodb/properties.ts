/** What the guard has to know about the MongoDB lock backend before the backend is loaded. */
import type { Properties } from '../contract.ts';
import { WAITERS_MAX } from '../rows/store.ts';

export const LOCKS = 'holdfast_locks';

export const PROPERTIES: Properties = {
  name: 'mongodb',
  allowsPermanentRecords: false,
  permanentRecordsProblem:
    'MongoDB keeps all locks in one document, which has no room for permanent data. Keep this data in a collection of your own instead.',
  waitersMax: WAITERS_MAX,
};
