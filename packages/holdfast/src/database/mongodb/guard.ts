/** Opens the guard for MongoDB. */
import { errorMessage, HoldfastError } from '../../model/errors.ts';
import { adapterSource } from '../adapter/dialect.ts';
import { type DatabaseGuard, openGuard } from '../guard.ts';
import { checkDatabaseOptions, type DatabaseGuardOptions } from '../options.ts';
import { COLLECTION, mongoAdapter } from './adapter.ts';
import { chooseDriver, type Db, type MongoDatabase, type SessionOf } from './clients.ts';

const UNAUTHORIZED = 13;
const NAMESPACE_EXISTS = 48;

/**
 * Guards a database of MongoDB, and creates the collection `holdfast_marks` in it. The work gets a session, and only the
 * operations that use it are protected. Errors: `unsupported`, `permission-denied`, `unavailable`.
 */
export async function guardMongo<D extends MongoDatabase>(
  database: D,
  options: DatabaseGuardOptions = {},
): Promise<DatabaseGuard<SessionOf<D>>> {
  checkDatabaseOptions(options, {});
  const driver = await chooseDriver(database).catch(explainFailure);
  await prepareDatabase(driver.db).catch(explainFailure);
  return await openGuard(adapterSource(mongoAdapter(driver)), options);
}

async function prepareDatabase(db: Db): Promise<void> {
  const { setName, msg } = await db.admin().command({ hello: 1 });
  if (!setName && msg !== 'isdbgrid') {
    const text =
      'MongoDB has transactions only in a replica set. One member is enough: start mongod with --replSet rs0, and run rs.initiate() once';
    throw new HoldfastError('unsupported', text);
  }
  await db
    .createCollection(COLLECTION, { writeConcern: { w: 'majority' } })
    .catch((error) => error.code === NAMESPACE_EXISTS || Promise.reject(error));
}

function explainFailure(cause: unknown): never {
  if (HoldfastError.is(cause)) throw cause;
  if (Object(cause).code === UNAUTHORIZED) {
    throw new HoldfastError(
      'permission-denied',
      `guardMongo needs the role readWrite, for the collection ${COLLECTION}`,
      { cause },
    );
  }
  throw new HoldfastError('unavailable', `guardMongo: ${errorMessage(cause)}`, { cause });
}
