/** Proves that an adapter commits and rolls back. A client that only looks like a known one could do neither. */
import { HoldfastError } from '../../model/errors.ts';
import type { GuardedDatabase } from '../guarded-database.ts';

/** The row holds a count that only rises, so that processes can probe at the same time. */
const KEY = 'probe';
const STEP_MS_MAX = 60_000;

/** Errors: `unsupported`, `unavailable`, `deadline-exceeded`. */
export async function probeAdapter<Tx>(database: GuardedDatabase<Tx>): Promise<void> {
  const { adapter } = database;
  const transact = <T>(statements: (tx: Tx) => Promise<T>) =>
    database.runStatements(statements, { waitMs: STEP_MS_MAX, limitMs: STEP_MS_MAX });
  const count = await transact(async (tx) => {
    const next = (Number(await adapter.lockMark(tx, KEY)) || 0) + 1;
    await adapter.saveMark(tx, KEY, `${next}`);
    return next;
  });
  const rollback = new HoldfastError('cancelled', 'the probe rolls back');
  await transact(async (tx) => {
    await adapter.lockMark(tx, KEY);
    await adapter.saveMark(tx, KEY, 'not rolled back');
    throw rollback;
  }).catch((error) => error === rollback || Promise.reject(error));
  if (Number(await transact((tx) => adapter.lockMark(tx, KEY))) >= count) return;
  const text = `${adapter.name}: the client does not commit and roll back as it is told. Use a supported client, and keep the marks in a table that has transactions`;
  throw new HoldfastError('unsupported', text);
}
