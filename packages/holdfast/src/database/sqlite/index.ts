/** The guard for SQLite, with better-sqlite3 or node:sqlite. */

// Load the shared types, so that TypeScript can name them in the declaration files of a project
// that only imports this entry point.
export type {} from '../../guard/index.ts';
export type {} from '../../index.ts';
export type { SqliteDatabase } from './connection.ts';
export { createHoldfast, type SqliteHoldfast } from './holdfast.ts';
