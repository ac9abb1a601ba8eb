/** Runs the database suite with the libraries that pass transactions implicitly. */

import { describe } from 'vitest';
import { IMPLICIT_ORMS } from '#support/orms/implicit.ts';
import { hasPostgres } from '#support/postgres-backend.ts';
import { installed } from '#support/servers/daemon.ts';
import { runSuite } from './run.ts';
import { startMysqlShop, startPostgresShop, toClients } from './sql.ts';

describe.skipIf(!hasPostgres)('PostgreSQL', () => {
  runSuite('PostgreSQL', startPostgresShop, toClients(IMPLICIT_ORMS));
});

describe.skipIf(!installed('mariadbd'))('MySQL', () => {
  runSuite('MySQL', startMysqlShop, toClients(IMPLICIT_ORMS));
});
