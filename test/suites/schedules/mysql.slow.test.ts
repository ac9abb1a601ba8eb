/** Runs the schedule suite on MySQL. */

import { describe } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { testDatabaseSchedules } from './database.ts';

describe.skipIf(!installed('mariadbd'))('holdfast.schedule on MySQL', () =>
  testDatabaseSchedules('mysql'),
);
