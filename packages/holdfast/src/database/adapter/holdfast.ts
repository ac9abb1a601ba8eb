/** `createHoldfast` for custom database adapters. */
import { checkImplementation } from '../../guard/contract.ts';
import { invalidArgument } from '../../model/errors.ts';
import { type Holdfast, openHoldfast } from '../holdfast.ts';
import { checkDatabaseOptions, type HoldfastOptions } from '../options.ts';
import type { DatabaseAdapter } from './contract.ts';
import { adapterSource } from './dialect.ts';

/**
 * Sets up Holdfast with a custom database adapter, and checks that the adapter really commits and
 * rolls back. The adapter's table must already exist.
 *
 * Throws `invalid-argument` if the adapter is incomplete, `unsupported` if it fails the check, and
 * `unavailable` if the database can't be reached. Throws `backend-mismatch` if the database already
 * uses a different lock backend.
 * @beta
 */
export async function createHoldfast<Tx>(
  adapter: DatabaseAdapter<Tx>,
  options: HoldfastOptions = {},
): Promise<Holdfast<Tx>> {
  checkImplementation(adapter, ['transaction', 'lockMark', 'saveMark', 'readMark']);
  if (Object(adapter.pool) !== adapter.pool)
    throw invalidArgument("The adapter's `pool` must be the object that owns its connections.");
  checkDatabaseOptions(options, {});
  return await openHoldfast(adapterSource(adapter), options);
}
