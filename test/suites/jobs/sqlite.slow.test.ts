import { describe } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startSqliteShop } from '../database/sqlite.ts';
import { runSuite } from './run.ts';

describe.skipIf(!installed('g++', 'make'))('jobs on SQLite', () =>
  runSuite('SQLite', startSqliteShop),
);
