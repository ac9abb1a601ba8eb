// Loads the shared types. Otherwise TypeScript cannot name them in the declarations of a user who imports only this entry point.
export type {} from '../index.ts';
export type { RedisClient } from './client.ts';
export { guardRedis, type RedisGuard, type RedisGuardOptions, type RedisHandle } from './guard.ts';
