/** The guard for MongoDB, with the official driver or Mongoose. */

// Load the shared types, so that TypeScript can name them in the declaration files of a project
// that only imports this entry point.
export type {} from '../../guard/index.ts';
export type {} from '../../index.ts';
export type { MongoDatabase, SessionOf } from './clients.ts';
export { createHoldfast, type MongoHoldfastOptions } from './holdfast.ts';
