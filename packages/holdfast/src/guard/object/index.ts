export type { ObjectStoreOptions } from './client.ts';
export { guardObjects, type ObjectGuard, type ObjectGuardOptions, type Objects } from './guard.ts';
