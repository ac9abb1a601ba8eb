/** Runs the job suite on MongoDB. */

import { describe } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startMongoShop } from '../database/mongodb.ts';
import { runSuite } from './run.ts';

/**
 * MongoDB yields the CPU about twenty times for each document that it writes, so writing a thousand
 * documents can take a minute on a busy machine.
 */
const LIMIT = { timeout: 280_000 };

describe.skipIf(!installed('mongod'))('jobs on MongoDB', LIMIT, () =>
  runSuite('MongoDB', startMongoShop),
);
