/**
 * Checks at startup that an adapter really commits and rolls back. A client that only looks like a
 * supported one might do neither.
 */
import { toHex } from '../../base/bytes.ts';
import { systemRandom } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Database } from '../database.ts';
import type { BuiltInAdapter } from './built-in.ts';
import { runStatements } from './run-statements.ts';

/**
 * Throws `unsupported` if the adapter fails the check, and `unavailable` or `deadline-exceeded` if
 * the check can't run.
 *
 * Each probe uses its own temporary row, because a process that dies mid-probe may leave that row
 * locked. If the adapter can't delete rows, all probes share one row with an increasing counter.
 */
export async function probeAdapter<Tx>(
  { name, deleteMark }: BuiltInAdapter<Tx>,
  database: Database,
): Promise<void> {
  const key = deleteMark ? `probe${toHex(systemRandom.bytes(8))}` : 'probe';
  const count = await runStatements(
    database,
    async (texts) => {
      const next = (Number(await texts.lock(key)) || 0) + 1;
      await texts.save(key, `${next}`);
      return next;
    },
    {},
  );
  const rollback = new HoldfastError('cancelled', 'The startup check is rolling back on purpose.');
  await runStatements(
    database,
    async (texts) => {
      await texts.lock(key);
      await texts.save(key, 'not rolled back');
      throw rollback;
    },
    {},
  ).catch((error) => error === rollback || Promise.reject(error));
  const stored = await runStatements(
    database,
    async (texts) => {
      const text = await texts.lock(key);
      if (deleteMark) await texts.delete(key);
      return Number(text);
    },
    {},
  );
  if (stored >= count) return;
  const text = `The ${name} client doesn't commit and roll back correctly. Use a supported client, and keep the high-water marks in a table that supports transactions.`;
  throw new HoldfastError('unsupported', text);
}
