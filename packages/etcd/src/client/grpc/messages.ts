/**
 * The parts of etcd's v3 API that the backend uses. The field numbers are etcd's, but most names
 * match our own types in `kv/`, which saves converting them. The schema is a string, so that an
 * application's bundler has no file to copy.
 */
import { EMPTY } from 'holdfast/internal';
import protobuf, { type Field, type Type } from 'protobufjs';
import type { KeyRange } from '../../kv/range.ts';
import type { KeyValue, LeaseId } from '../../kv/transaction.ts';

/** `int64` fields are counters and become numbers. `uint64` fields are IDs and become bigints. */
const SCHEMA = `
  syntax = "proto3";
  message Empty {}
  message Header { uint64 clusterId = 1; int64 revision = 3; }
  message KeyValue {
    bytes key = 1; int64 createRevision = 2; int64 modRevision = 3; int64 version = 4;
    bytes value = 5; uint64 lease = 6;
  }

  message RangeRequest {
    bytes key = 1; bytes end = 2; int64 limit = 3; int64 revision = 4; int32 sortOrder = 5;
    int32 sortTarget = 6; bool keysOnly = 8; int64 maxCreateRevision = 13;
  }
  message RangeResponse { Header header = 1; repeated KeyValue kvs = 2; bool more = 3; }
  message PutRequest { bytes key = 1; bytes value = 2; uint64 lease = 3; bool ignoreLease = 6; }
  message DeleteRequest { bytes key = 1; bytes end = 2; }
  message Compare {
    int32 result = 1; int32 target = 2; bytes key = 3; bytes end = 64;
    oneof operand {
      int64 version = 4; int64 create = 5; int64 mod = 6; bytes value = 7; uint64 lease = 8;
    }
  }
  message RequestOp {
    RangeRequest range = 1; PutRequest put = 2; DeleteRequest delete = 3; TxnRequest txn = 4;
  }
  message ResponseOp {
    RangeResponse range = 1; Empty put = 2; Empty delete = 3; TxnResponse txn = 4;
  }
  message TxnRequest {
    repeated Compare compare = 1; repeated RequestOp success = 2; repeated RequestOp failure = 3;
  }
  message TxnResponse { Header header = 1; bool succeeded = 2; repeated ResponseOp responses = 3; }

  message WatchCreate {
    bytes key = 1; bytes end = 2; int64 startRevision = 3; repeated int32 filters = 5;
    int64 watchId = 7;
  }
  message WatchCancel { int64 watchId = 1; }
  message WatchRequest { WatchCreate create = 1; WatchCancel cancel = 2; }
  message Event { int32 type = 1; KeyValue kv = 2; }
  message WatchResponse {
    Header header = 1; int64 watchId = 2; bool created = 3; bool canceled = 4;
    int64 compactRevision = 5; string cancelReason = 6; repeated Event events = 11;
  }

  message LeaseGrantRequest { int64 ttlSeconds = 1; uint64 id = 2; }
  message LeaseRequest { uint64 id = 1; }
  message LeaseResponse { Header header = 1; uint64 id = 2; int64 ttlSeconds = 3; }

  message Alarm { int32 type = 2; }
  message AlarmResponse { repeated Alarm alarms = 2; }
  message StatusResponse { string version = 2; int64 dbSize = 3; }
  message LoginRequest { string name = 1; string password = 2; }
  message LoginResponse { string token = 2; }
`;

export interface ResponseHeader {
  readonly clusterId: bigint;
  readonly revision: number;
}

type WithHeader<Fields> = Readonly<Fields & { header: ResponseHeader | undefined }>;

export type RangeResponse = WithHeader<{ kvs: KeyValue[]; more: boolean }>;
export type TxnResponse = WithHeader<{ succeeded: boolean; responses: ResponseOp[] }>;
export type LeaseResponse = WithHeader<{ id: LeaseId; ttlSeconds: number }>;
export type WatchResponse = WithHeader<{
  watchId: number;
  created: boolean;
  canceled: boolean;
  compactRevision: number;
  cancelReason: string;
  events: { readonly type: number; readonly kv: KeyValue }[];
}>;

export interface ResponseOp {
  readonly range?: RangeResponse;
  readonly put?: object;
  readonly txn?: TxnResponse;
}

export interface TxnMessage {
  readonly compare: readonly object[];
  readonly success: readonly object[];
  readonly failure: readonly object[];
}

export type WatchMessage =
  | { readonly create: KeyRange & { watchId: number; startRevision: number; filters: number[] } }
  | { readonly cancel: { readonly watchId: number } };

export interface Method<Request, Response> {
  readonly path: string;
  encode(request: Request): Buffer;
  decode(bytes: Buffer): Response;
}

const root = protobuf.parse(SCHEMA).root.resolveAll();

function method<Request extends object, Response>(
  name: string,
  requestName: string,
  responseName: string,
): Method<Request, Response> {
  const [request, response] = [root.lookupType(requestName), root.lookupType(responseName)];
  return {
    path: `/etcdserverpb.${name}`,
    // Without `fromObject`, protobufjs silently encodes a bigint as 0, which means "no lease."
    encode: (message) => request.encode(request.fromObject(message)).finish() as Buffer,
    decode: (bytes) => toPlainObject(response, response.decode(bytes)) as Response,
  };
}

/** Replaces `toObject`, which can't return numbers for some 64-bit fields and bigints for others. */
function toPlainObject(type: Type, message: object): object {
  const plain: Record<string, unknown> = {};
  for (const field of type.fieldsArray) {
    const value: unknown = Reflect.get(message, field.name);
    plain[field.name] =
      Array.isArray(value) && field.repeated
        ? value.map((item) => toPlainValue(field, item))
        : toPlainValue(field, value);
  }
  return plain;
}

function toPlainValue({ type, resolvedType }: Field, value: unknown): unknown {
  if (resolvedType) return value ? toPlainObject(resolvedType as Type, value) : undefined;
  if (type === 'int64') return (value as { toNumber(): number }).toNumber();
  if (type === 'uint64') return (value as { toBigInt(): bigint }).toBigInt();
  if (type !== 'bytes') return value;
  // Copy the bytes, because a view would keep the whole network buffer alive.
  const bytes = value as Uint8Array;
  return bytes.length > 0 ? new Uint8Array(bytes) : EMPTY;
}

function leaseMethod(name: string): Method<{ id: LeaseId }, LeaseResponse> {
  return method(`Lease/${name}`, 'LeaseRequest', 'LeaseResponse');
}

export const RANGE = method<KeyRange, RangeResponse>('KV/Range', 'RangeRequest', 'RangeResponse');
export const TXN = method<TxnMessage, TxnResponse>('KV/Txn', 'TxnRequest', 'TxnResponse');
export const WATCH = method<WatchMessage, WatchResponse>(
  'Watch/Watch',
  'WatchRequest',
  'WatchResponse',
);
export const LEASE_GRANT = method<{ id: LeaseId; ttlSeconds: number }, LeaseResponse>(
  'Lease/LeaseGrant',
  'LeaseGrantRequest',
  'LeaseResponse',
);
export const LEASE_REVOKE = leaseMethod('LeaseRevoke');
export const LEASE_KEEP_ALIVE = leaseMethod('LeaseKeepAlive');
export const LEASE_TIME_TO_LIVE = leaseMethod('LeaseTimeToLive');
export const STATUS = method<object, { version: string; dbSize: number }>(
  'Maintenance/Status',
  'Empty',
  'StatusResponse',
);
export const ALARMS = method<object, { alarms: { type: number }[] }>(
  'Maintenance/Alarm',
  'Empty',
  'AlarmResponse',
);
export const AUTHENTICATE = method<{ name: string; password: string }, { token: string }>(
  'Auth/Authenticate',
  'LoginRequest',
  'LoginResponse',
);
