/** The guard for SQLite, with better-sqlite3 or node:sqlite. */
export type { SqliteDatabase } from './connection.ts';
export { guardSqlite } from './guard.ts';
