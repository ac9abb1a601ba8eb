/** Opens the guard for a database of the user's own. */
import { checkImplementation } from '../../guard/contract.ts';
import { invalidArgument } from '../../model/errors.ts';
import { type Holdfast, openHoldfast } from '../holdfast.ts';
import { checkDatabaseOptions, type HoldfastOptions } from '../options.ts';
import type { DatabaseAdapter } from './contract.ts';
import { adapterSource } from './dialect.ts';

/**
 * Makes a guard of an adapter, whose table must exist, and proves that the adapter commits and rolls back. Errors:
 * `invalid-argument`, `unsupported`, `unavailable`, `backend-mismatch`.
 * @beta
 */
export async function createHoldfast<Tx>(
  adapter: DatabaseAdapter<Tx>,
  options: HoldfastOptions = {},
): Promise<Holdfast<Tx>> {
  checkImplementation(adapter, ['transaction', 'lockMark', 'saveMark', 'readMark']);
  if (Object(adapter.pool) !== adapter.pool)
    throw invalidArgument('pool: expected the object that owns the connections');
  checkDatabaseOptions(options, {});
  return await openHoldfast(adapterSource(adapter), options);
}
