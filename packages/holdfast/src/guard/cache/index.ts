export { type CacheAgent, type CacheGuardOptions, type CacheTarget, guardCache } from './agent.ts';
export { openPurgeOutbox, type PurgeOutbox, type RepeatPurgesOptions } from './outbox.ts';
export type {
  CacheRegion,
  PurgeRegionsOptions,
  UnconfirmedCache,
} from './regions.ts';
export {
  type NginxCacheOptions,
  nginxCache,
  nginxLocation,
  varnishCache,
  varnishVcl,
} from './targets.ts';
