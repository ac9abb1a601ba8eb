/** The guard for SQLite, with better-sqlite3 or node:sqlite. */

// Loads the shared types. Otherwise TypeScript cannot name them in the declarations of a user who imports only this entry point.
export type {} from '../../guard/index.ts';
export type {} from '../../index.ts';
export type { SqliteDatabase } from './connection.ts';
export { createHoldfast, type SqliteHoldfast } from './holdfast.ts';
