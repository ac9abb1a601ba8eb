/** The etcd v3 messages: codec, JSON mapping, methods, and error statuses. */
export { decode, encode, encodeFramed } from './codec.ts';
export type { EnumType, Field, FieldKind, MessageType, Method, MethodKind } from './descriptor.ts';
export {
  errorJson,
  fromJson,
  fromJsonValue,
  streamErrorJson,
  toBase64,
  toJson,
} from './json.ts';
export {
  decodeJsonBytes,
  JsonNumber,
  JsonObjectSplitter,
  type JsonValue,
  parseJson,
} from './json-text.ts';
export { METHOD_BY_JSON_PATH, METHODS } from './methods.ts';
export {
  attachedStatus,
  type CallEffect,
  errorOf,
  httpStatusOf,
  plainRpcError,
  type RpcStatus,
  rpcError,
  STATUS,
  type StatusName,
  statusOf,
  watchCancelError,
} from './status.ts';
