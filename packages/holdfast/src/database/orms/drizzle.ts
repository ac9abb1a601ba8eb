/** The bridge to Drizzle, which has no pool of its own. */
import type { Foreign } from './foreign.ts';

/**
 * Has Drizzle create its transaction from a copy of its session that uses the guard's connection.
 */
export function wrapInDrizzle(
  session: Foreign,
  client: Foreign,
  transact: (tx: Foreign) => unknown,
): Promise<unknown> {
  return Object.create(session, { client: { value: client } }).transaction(transact);
}
