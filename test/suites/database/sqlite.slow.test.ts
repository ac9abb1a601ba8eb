/** Runs the database suite on SQLite with both drivers. */

import { DatabaseSync } from 'node:sqlite';
import type Database from 'better-sqlite3';
import { describe } from 'vitest';
import { runSuite } from './run.ts';
import { sqliteClient, startSqliteShop } from './sqlite.ts';

describe('SQLite', () => {
  runSuite('SQLite', startSqliteShop, { 'better-sqlite3': sqliteClient() });
});

describe('SQLite with the built-in driver', () => {
  const connect = (path: string) => new DatabaseSync(path) as unknown as Database.Database;
  runSuite('SQLite', () => startSqliteShop(connect), { 'node:sqlite': sqliteClient(connect) });
});
