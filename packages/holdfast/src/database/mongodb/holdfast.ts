/** Opens the guard for MongoDB. */
import { adapterSource } from '../adapter/dialect.ts';
import { type Holdfast, openHoldfast } from '../holdfast.ts';
import { checkDatabaseOptions, type HoldfastOptions } from '../options.ts';
import { mongoAdapter } from './adapter.ts';
import { chooseDriver, type MongoDatabase, type SessionOf } from './clients.ts';
import { failOpening } from './errors.ts';
import { setUp } from './setup.ts';

/**
 * Sets Holdfast up on a MongoDB database, and creates its `holdfast_*` collections there. Callbacks get a session, and only
 * operations that use that session are protected. Errors: `unsupported`, `permission-denied`, `unavailable`.
 *
 * @example const holdfast = await createHoldfast(client.db('shop'), { locks: 'redis://localhost' });
 */
export async function createHoldfast<D extends MongoDatabase>(
  database: D,
  options: HoldfastOptions = {},
): Promise<Holdfast<SessionOf<D>>> {
  checkDatabaseOptions(options, {});
  const driver = await chooseDriver(database).catch(failOpening);
  await setUp(driver).catch(failOpening);
  return await openHoldfast(adapterSource(mongoAdapter(driver)), options);
}
