import { describe } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { testDatabaseSchedules } from './database.ts';

describe.skipIf(!installed('g++', 'make'))('holdfast.schedule on SQLite', () =>
  testDatabaseSchedules('sqlite'),
);
