export type { IoRedis, NodeRedis, RedisClient, RedisWord } from './client.ts';
export {
  guardRedis,
  type RedisGuard,
  type RedisGuardOptions,
  type RedisHandle,
  type RedisRunOptions,
} from './guard.ts';
