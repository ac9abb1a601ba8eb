/** The guard for MongoDB, with the official driver or Mongoose. */
export type { MongoDatabase, SessionOf } from './clients.ts';
export { guardMongo } from './guard.ts';
