/** The guard for SQLite, with better-sqlite3 or node:sqlite. */
export type { SqliteDatabase } from './connection.ts';
export { guardSqlite, type SqliteGuard } from './guard.ts';
