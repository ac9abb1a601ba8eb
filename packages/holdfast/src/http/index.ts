/** Web-standard `Request` to `Response` handlers that you mount in your own server. */

export { consoleHandler } from '../operator/console/handler.ts';
export type { ConsoleOptions } from './console-options.ts';
export { type LockApiOptions, lockApiHandler } from './locks/handler.ts';
export { type Handler, type NodeHandler, toNodeHandler } from './node-handler.ts';
