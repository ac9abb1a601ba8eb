export type { AnyResponse, SetHeader } from './guard.ts';
export {
  guardHttp,
  type HttpEnterOptions,
  type HttpGuard,
  type HttpGuardOptions,
  type RequestHandle,
} from './guard.ts';
export { type Problem, problemOf } from './problems.ts';
export type { ForwardOptions } from './proxy.ts';
export { type GuardProxy, type GuardProxyOptions, guardProxy } from './proxy.ts';
export type { AnyRequest } from './request.ts';
export type { HttpRoute } from './routes.ts';
export { type GuardedServiceOptions, guardedService } from './service.ts';
export type { SignatureOptions } from './signatures.ts';
