/** Runs the schedule suite on SQLite. */

import { describe } from 'vitest';
import { testDatabaseSchedules } from './database.ts';

describe('holdfast.schedule on SQLite', () => testDatabaseSchedules('sqlite'));
