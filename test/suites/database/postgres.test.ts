/** Runs the database suite on PostgreSQL. `real-time.test.ts` has the remaining cases. */

import { describe } from 'vitest';
import { ORMS } from '#support/orms/clients.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { MAIN_CASES, runSuite } from './run.ts';
import { POSTGRES_CLIENTS, startPostgresShop, toClients } from './sql.ts';

describe.skipIf(!hasPostgres)('PostgreSQL', () => {
  runSuite('PostgreSQL', startPostgresShop, POSTGRES_CLIENTS, { cases: MAIN_CASES });
});

describe.skipIf(!hasPostgres)('PostgreSQL with locks in another backend', () => {
  const start = async () => ({ ...(await startPostgresShop()), locks: undefined });
  runSuite('PostgreSQL', start, toClients({ pg: ORMS.pg! }), { cases: MAIN_CASES });
});
