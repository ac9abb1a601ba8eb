/** Handlers from `Request` to `Response`, which an application mounts behind its own login. */
export { type Handler, type NodeHandler, toNodeHandler } from './node-handler.ts';
