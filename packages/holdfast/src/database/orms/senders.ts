/** Sends raw SQL through any client's transaction object, using that client's public API. */
import { invalidArgument } from '../../model/errors.ts';
import type { Foreign } from './foreign.ts';
import { compile } from './kysely.ts';

/**
 * Returns a function that runs one statement in `tx`. Throws `invalid-argument` if `tx` isn't
 * recognized.
 */
export function chooseSender(tx: Foreign): (text: string) => unknown {
  if (tx?.$queryRawUnsafe) return (text) => tx.$queryRawUnsafe(text);
  if (tx?.unsafe) return (text) => tx.unsafe(text);
  if (tx?.getExecutor) return (text) => tx.executeQuery(compile(text));
  if (tx?.sequelize)
    return async (text) => (await tx.sequelize.query(text, { transaction: tx }))[0];
  // Prisma 8 returns every column undecoded if the statement doesn't declare its rows.
  if (tx?.raw?.sql) return (text) => tx.query(tx.raw.sql([text]).affectedCount().build());
  if (tx?.raw) return (text) => tx.raw(text);
  if (typeof tx?.query === 'function') return (text) => (tx.promise?.() ?? tx).query(text);
  if (tx?.execute) return (text) => tx.execute(text);
  if (typeof tx === 'function') return tx;
  throw invalidArgument(
    '`tx` must be an open transaction, or a function that runs a statement in one and returns the rows.',
  );
}
