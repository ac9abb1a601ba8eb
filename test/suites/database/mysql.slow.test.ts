/** Runs the database suite on MySQL. `real-time.test.ts` has the remaining cases. */

import { describe } from 'vitest';
import { MYSQL_ORMS } from '#support/orms/mysql-clients.ts';
import { installed } from '#support/servers/daemon.ts';
import { MAIN_CASES, runSuite } from './run.ts';
import { startMysqlShop, toClients } from './sql.ts';

describe.skipIf(!installed('mariadbd'))('MySQL', () => {
  runSuite('MySQL', startMysqlShop, toClients(MYSQL_ORMS), { cases: MAIN_CASES });
});
