import { describe } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { runSuite } from './run.ts';
import { sqliteClient, startSqliteShop } from './sqlite.ts';

describe.skipIf(!installed('g++', 'make'))('SQLite', () => {
  runSuite('SQLite', startSqliteShop, { 'better-sqlite3': sqliteClient() });
});

// `prove orms` runs this on a newer Node.js.
const { DatabaseSync } = Object(process.getBuiltinModule('node:sqlite'));
describe.skipIf(!DatabaseSync?.prototype.location)('SQLite (needs Node.js 22.16)', () => {
  const load = async () => (path: string) => new DatabaseSync(path);
  runSuite('SQLite', () => startSqliteShop(load), { 'node:sqlite': sqliteClient(load) });
});
