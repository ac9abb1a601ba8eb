/**
 * A program that runs one effect on a file with default settings. It prints its steps, so that
 * strace shows them between the syncs.
 */
import { writeSync } from 'node:fs';
import { createHoldfast } from '../../../packages/holdfast/src/database/sqlite/index.ts';
import { loadSqlite } from './sqlite.ts';

const connect = await loadSqlite('better-sqlite3');
const holdfast = await createHoldfast(() => connect(process.argv[2]!));
const print = (step: string) => writeSync(1, `step ${step}`);
print('begin');
await holdfast.effect('pay', () => print('call'), { payload: null, store: () => print('store') });
print('done');
await holdfast.close();
