export {
  guardHttp,
  type HttpFenceOptions,
  type HttpGuard,
  type HttpGuardOptions,
  type RequestHandle,
} from './guard.ts';
export { type Problem, problemOf } from './problems.ts';
export { type GuardProxy, type GuardProxyOptions, guardProxy } from './proxy.ts';
export type { HttpRoute } from './routes.ts';
export { type GuardedServiceOptions, guardedService } from './service.ts';
