/** Handlers from `Request` to `Response`, which an application mounts in its own server. */

export { consoleHandler } from '../operator/console/handler.ts';
export type { ConsoleOptions } from './console-options.ts';
export { type LockApiOptions, lockApiHandler } from './locks/handler.ts';
export { type Handler, type NodeHandler, toNodeHandler } from './node-handler.ts';
