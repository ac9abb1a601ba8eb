/** `createHoldfast` for MongoDB. */
import { adapterSource } from '../adapter/dialect.ts';
import { type Holdfast, openHoldfast } from '../holdfast.ts';
import { checkDatabaseOptions, type HoldfastOptions } from '../options.ts';
import { mongoAdapter } from './adapter.ts';
import { chooseDriver, type MongoDatabase, type SessionOf } from './clients.ts';
import { failOpening } from './errors.ts';
import { setUp } from './setup.ts';

/**
 * Sets up Holdfast on a MongoDB database, and creates its `holdfast_*` collections. Callbacks get a
 * session, and only operations that use that session are protected.
 *
 * Throws `unavailable` if the database can't be reached, `permission-denied` if your user can't
 * create or use the collections, and `unsupported` if Holdfast can't work with this client or
 * server.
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
