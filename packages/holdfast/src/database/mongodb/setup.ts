/** Creates the guard's collections, and rejects unsupported servers and clients. */

import { checkTopology } from '../../backend/mongodb/driver.ts';
import type { Driver } from './clients.ts';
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
  const { isSharded } = await checkTopology(db);
  await createCollections(db);
  await probeSessions(db, isSharded);
  if (!mongoose) return;
  confineWrites(mongoose);
  await probeMongoose(mongoose);
}
