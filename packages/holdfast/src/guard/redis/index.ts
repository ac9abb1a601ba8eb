export type { RedisClient } from './client.ts';
export { guardRedis, type RedisGuard, type RedisGuardOptions, type RedisHandle } from './guard.ts';
