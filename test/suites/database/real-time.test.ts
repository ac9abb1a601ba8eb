/**
 * Runs the database cases that race the real clock, on PostgreSQL and MySQL. They're in their own
 * file so that they can run while the machine is idle.
 */

import { describe } from 'vitest';
import { ORMS } from '#support/orms/clients.ts';
import { MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { REAL_TIME_CASES as cases } from './cases/callbacks.ts';
import { runSuite } from './run.ts';
import { POSTGRES_CLIENTS, startMysqlShop, startPostgresShop, toClients } from './sql.ts';

describe.skipIf(!hasPostgres)('PostgreSQL', () => {
  runSuite('PostgreSQL', startPostgresShop, POSTGRES_CLIENTS, { cases });
});

describe.skipIf(!hasPostgres)('PostgreSQL with locks in another backend', () => {
  const start = async () => ({ ...(await startPostgresShop()), locks: undefined });
  runSuite('PostgreSQL', start, toClients({ pg: ORMS.pg! }), { cases });
});

describe.skipIf(!installed('mariadbd'))('MySQL', () => {
  runSuite('MySQL', startMysqlShop, toClients(MYSQL_ORMS), { cases });
});
