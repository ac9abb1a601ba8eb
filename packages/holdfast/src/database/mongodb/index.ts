/** The guard for MongoDB, with the official driver or Mongoose. */

// Loads the shared types. Otherwise TypeScript cannot name them in the declarations of a user who imports only this entry point.
export type {} from '../../guard/index.ts';
export type {} from '../../index.ts';
export type { MongoDatabase, SessionOf } from './clients.ts';
export { createHoldfast } from './holdfast.ts';
