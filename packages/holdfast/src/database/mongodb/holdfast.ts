/** Opens the guard for MongoDB. */
import { adapterSource } from '../adapter/dialect.ts';
import { type Holdfast, openHoldfast } from '../holdfast.ts';
import { checkDatabaseOptions, type HoldfastOptions } from '../options.ts';
import { mongoAdapter } from './adapter.ts';
import { chooseDriver, type MongoDatabase, type SessionOf } from './clients.ts';
import { failOpening } from './errors.ts';
import { setUp } from './setup.ts';

/**
 * Guards a database of MongoDB, and creates its collections, `holdfast_*`, in it. The work gets
 * a session, and only the operations that use it are protected. Errors: `unsupported`, `permission-denied`, `unavailable`.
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
