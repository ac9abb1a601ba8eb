/** Runs the job suite on PostgreSQL. */

import { describe } from 'vitest';
import { hasPostgres } from '#support/postgres-backend.ts';
import { startPostgresShop } from '../database/sql.ts';
import { runSuite } from './run.ts';

describe.skipIf(!hasPostgres)('jobs on PostgreSQL', () =>
  runSuite('PostgreSQL', startPostgresShop),
);
