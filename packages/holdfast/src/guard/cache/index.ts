export { type CacheAgent, type CacheGuardOptions, type CacheTarget, guardCache } from './agent.ts';
export { openPurgeOutbox, type PurgeOutbox } from './outbox.ts';
export type { CacheRegion, UnconfirmedCache } from './regions.ts';
export { nginxCache, nginxLocation, varnishCache, varnishVcl } from './targets.ts';
