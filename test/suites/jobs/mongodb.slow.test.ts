import { describe } from 'vitest';
import { installed } from '../../support/servers/daemon.ts';
import { startMongoShop } from '../database/mongodb.ts';
import { runSuite } from './run.ts';

describe.skipIf(!installed('mongod'))('jobs on MongoDB', () => runSuite('MongoDB', startMongoShop));
