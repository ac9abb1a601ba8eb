/** Runs the schedule suite on PostgreSQL. */

import { describe } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { postgresCommands } from '#support/servers/postgres.ts';
import { testDatabaseSchedules } from './database.ts';

describe.skipIf(!installed(...postgresCommands))('holdfast.schedule on PostgreSQL', () =>
  testDatabaseSchedules('postgres'),
);
