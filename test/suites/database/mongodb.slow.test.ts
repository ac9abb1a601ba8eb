/** Runs the database suite on MongoDB. */

import { describe } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { MONGO_CLIENTS, startMongoShop } from './mongodb.ts';
import { runSuite } from './run.ts';

describe.skipIf(!installed('mongod'))('MongoDB', () => {
  runSuite('MongoDB', startMongoShop, MONGO_CLIENTS);
});
