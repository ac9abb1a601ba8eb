/** Runs the job suite on MySQL. */

import { describe } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { startMysqlShop } from '../database/sql.ts';
import { runSuite } from './run.ts';

describe.skipIf(!installed('mariadbd'))('jobs on MySQL', () => runSuite('MySQL', startMysqlShop));
