/** Builds gRPC request headers on the client and parses them on the server. */
import { invalidArgument } from 'holdfast/backend';
import { type Header, type HeaderList, headerValue } from '../http2/headers.ts';
import { INTERNAL, type RpcStatus, UNIMPLEMENTED } from '../messages/status.ts';
import { type Metadata, metadataFields } from './metadata.ts';
import { statusFields } from './status.ts';
import { parseTimeout } from './timeout.ts';

/** The parsed headers of a call. */
export interface RequestHead {
  readonly type: 'call';
  readonly path: string;
  readonly timeoutMs: number | undefined;
  readonly headers: HeaderList;
}

/** The headers are no valid gRPC call. `answer` is the response, which ends the stream. */
export interface RequestRefusal {
  readonly type: 'refused';
  readonly answer: HeaderList;
}

const CONTENT_TYPE = /^application\/grpc(?:\+proto)?(?:$|[ \t]*;)/i;

/** `application/grpc` or `application/grpc+proto`, with or without parameters. */
export function isGrpcContentType(value: string | undefined): boolean {
  return value !== undefined && CONTENT_TYPE.test(value);
}

export const RESPONSE_HEADERS: HeaderList = frozen([
  [':status', '200'],
  ['content-type', 'application/grpc'],
]);

export function frozen(fields: readonly Header[]): HeaderList {
  return Object.freeze(fields.map((field) => Object.freeze(field)));
}

/** A "trailers-only" response: the status of a call without a message, in a single header list. */
export function trailersOnly(status: RpcStatus): HeaderList {
  return [[':status', '200'], ['content-type', 'application/grpc'], ...statusFields(status)];
}

function refused(answer: HeaderList): RequestRefusal {
  return { type: 'refused', answer };
}

/**
 * Expects headers that the HTTP/2 connection has validated already. Refuses compressed requests, as
 * etcd does, because a few bytes could expand to many.
 */
export function readRequest(headers: HeaderList): RequestHead | RequestRefusal {
  if (headerValue(headers, ':method') !== 'POST') return refused([[':status', '405']]);
  if (!isGrpcContentType(headerValue(headers, 'content-type'))) {
    return refused([[':status', '415']]);
  }
  const encoding = headerValue(headers, 'grpc-encoding') ?? 'identity';
  if (encoding !== 'identity') {
    const message = `grpc: Decompressor is not installed for grpc-encoding "${encoding.slice(0, 32)}"`;
    return refused([
      ...trailersOnly({ code: UNIMPLEMENTED, message }),
      ['grpc-accept-encoding', 'identity'],
    ]);
  }
  const timeout = headerValue(headers, 'grpc-timeout');
  const timeoutMs = timeout === undefined ? undefined : parseTimeout(timeout);
  if (timeout !== undefined && timeoutMs === undefined) {
    return refused(trailersOnly({ code: INTERNAL, message: 'malformed grpc-timeout' }));
  }
  return {
    type: 'call',
    path: headerValue(headers, ':path') ?? '',
    timeoutMs,
    headers,
  };
}

export interface ClientHead {
  readonly path: string;
  readonly scheme: 'http' | 'https';
  readonly authority: string;
  /** As `formatTimeout` writes it. */
  readonly timeout?: string | undefined;
  readonly metadata?: Metadata | undefined;
}

/** The request headers of a call. The list is frozen, so that its encoding can be cached. */
export function clientHeaders(head: ClientHead): HeaderList {
  if (!head.path.startsWith('/')) {
    throw invalidArgument(`${JSON.stringify(head.path)} is not a gRPC path`);
  }
  return frozen([
    [':method', 'POST'],
    [':scheme', head.scheme],
    [':path', head.path],
    [':authority', head.authority],
    ['te', 'trailers'],
    ['content-type', 'application/grpc'],
    ['user-agent', 'holdfast'],
    ['grpc-accept-encoding', 'identity'],
    ...(head.timeout === undefined ? [] : [['grpc-timeout', head.timeout] as const]),
    ...metadataFields(head.metadata ?? []),
  ]);
}
