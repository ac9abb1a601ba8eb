import { describe } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startMongoShop } from '../database/mongodb.ts';
import { runSuite } from './run.ts';

/**
 * MongoDB gives up the processor about twenty times for each document that it writes. On a busy machine, a thousand
 * documents can therefore take a minute.
 */
const LIMIT = { timeout: 280_000 };

describe.skipIf(!installed('mongod'))('jobs on MongoDB', LIMIT, () =>
  runSuite('MongoDB', startMongoShop),
);
