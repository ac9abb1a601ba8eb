/** Runs the database suite on MySQL. */

import { describe } from 'vitest';
import { MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import { installed } from '#support/servers/daemon.ts';
import { runSuite } from './run.ts';
import { startMysqlShop, toClients } from './sql.ts';

describe.skipIf(!installed('mariadbd'))('MySQL', () => {
  runSuite('MySQL', startMysqlShop, toClients(MYSQL_ORMS));
});
