/** Runs the job suite on SQLite. */

import { describe } from 'vitest';
import { startSqliteShop } from '../database/sqlite.ts';
import { runSuite } from './run.ts';

describe('jobs on SQLite', () => runSuite('SQLite', startSqliteShop));
