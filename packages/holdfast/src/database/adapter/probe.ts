/** Proves that an adapter commits and rolls back. A client that only looks like a known one could do neither. */
import { toHex } from '../../base/bytes.ts';
import { systemRandom } from '../../base/node/system.ts';
import { HoldfastError } from '../../model/errors.ts';
import type { Database } from '../database.ts';
import type { BuiltInAdapter } from './built-in.ts';
import { runStatements } from './run-statements.ts';

/**
 * A process that dies during its probe may keep its row locked, so each probe has a row of its own, and deletes it. An
 * adapter that cannot delete has one row for all, whose count only rises. Errors: `unsupported`, `unavailable`,
 * `deadline-exceeded`.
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
  const rollback = new HoldfastError('cancelled', 'the probe rolls back');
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
  const text = `${name}: the client does not commit and roll back as it is told. Use a supported client, and keep the marks in a table that has transactions`;
  throw new HoldfastError('unsupported', text);
}
