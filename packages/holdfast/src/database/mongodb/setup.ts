/** Creates the guard's collections, and rejects unsupported servers and clients. */
import { HoldfastError } from '../../model/errors.ts';
import { type Driver, readHello } from './clients.ts';
import { createCollections } from './collections.ts';
import { confineWrites, probeMongoose } from './mongoose.ts';
import { probeSessions } from './session.ts';

/**
 * Setup is retried because a failover or a pause can fail any step, or make the probe's transaction
 * disappear.
 */
const ATTEMPTS_MAX = 3;

export async function setUp(driver: Driver): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await trySetUp(driver);
    } catch (error) {
      // Don't retry server selection errors, because the driver has already waited for a server.
      if (attempt === ATTEMPTS_MAX || Object(error).name === 'MongoServerSelectionError')
        throw error;
    }
  }
}

async function trySetUp({ db, mongoose }: Driver): Promise<void> {
  const { setName, msg } = await readHello(db);
  const isSharded = msg === 'isdbgrid';
  if (!setName && !isSharded) {
    const text =
      'MongoDB only supports transactions in a replica set. A single member is enough: start mongod with --replSet rs0, and run rs.initiate() once.';
    throw new HoldfastError('unsupported', text);
  }
  await createCollections(db);
  await probeSessions(db, isSharded);
  if (!mongoose) return;
  confineWrites(mongoose);
  await probeMongoose(mongoose);
}
