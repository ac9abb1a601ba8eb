/** Creates the guard's collections, and refuses the servers and clients with which it cannot work. */
import { HoldfastError } from '../../model/errors.ts';
import { type Driver, readHello } from './clients.ts';
import { createCollections } from './collections.ts';
import { confineWrites, probeMongoose } from './mongoose.ts';
import { probeSessions } from './session.ts';

/** A failover or a pause can fail any step, and can make the probe take its transaction for unknown. */
const ATTEMPTS_MAX = 3;

export async function setUp(driver: Driver): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await trySetUp(driver);
    } catch (error) {
      // The driver has waited for a server already.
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
      'MongoDB has transactions only in a replica set. One member is enough: start mongod with --replSet rs0, and run rs.initiate() once';
    throw new HoldfastError('unsupported', text);
  }
  await createCollections(db);
  await probeSessions(db, isSharded);
  if (!mongoose) return;
  confineWrites(mongoose);
  await probeMongoose(mongoose);
}
