/** The etcd v3 messages: codec, JSON mapping, methods, and error statuses. */

export type { MessageType, Method } from './descriptor.ts';
export {
  errorJson,
  fromJson,
  fromJsonValue,
  streamErrorJson,
  toJson,
} from './json.ts';
export {
  type JsonValue,
  parseJson,
} from './json-text.ts';
export { METHOD_BY_JSON_PATH } from './methods.ts';
export {
  errorOf,
  httpStatusOf,
  plainRpcError,
  statusOf,
  watchCancelError,
} from './status.ts';
