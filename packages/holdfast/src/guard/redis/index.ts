// Load the shared types, or TypeScript can't name them in the declarations of a project that only
// imports this entry point.
export type {} from '../index.ts';
export type { RedisClient } from './client.ts';
export { guardRedis, type RedisGuard, type RedisGuardOptions, type RedisHandle } from './guard.ts';
