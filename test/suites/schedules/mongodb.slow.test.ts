/** Runs the schedule suite on MongoDB. */

import { describe } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { testDatabaseSchedules } from './database.ts';

describe.skipIf(!installed('mongod'))('holdfast.schedule on MongoDB', () =>
  testDatabaseSchedules('mongodb'),
);
