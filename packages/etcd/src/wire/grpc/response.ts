/**
 * Parses gRPC response headers and trailers on the client. Results are cached per header list,
 * which works because a connection reuses the same object for identical lists.
 */
import { type HeaderList, headerValue } from '../http2/headers.ts';
import { INTERNAL, type RpcStatus, UNIMPLEMENTED, UNKNOWN } from '../messages/status.ts';
import { isGrpcContentType } from './request.ts';
import { receivedStatus, statusOfHttp } from './status.ts';

export type ResponseHead =
  /** Messages may follow, then trailers. */
  | { readonly type: 'open' }
  /** The call has ended: a trailers-only response, or one that is not gRPC. */
  | { readonly type: 'ended'; readonly status: RpcStatus };

const headCache = new WeakMap<HeaderList, ResponseHead>();
const trailersCache = new WeakMap<HeaderList, RpcStatus>();

export function readResponse(headers: HeaderList, end: boolean): ResponseHead {
  if (end) return { type: 'ended', status: endedStatus(headers) };
  let head = headCache.get(headers);
  if (head === undefined) {
    head = openHead(headers);
    headCache.set(headers, head);
  }
  return head;
}

function openHead(headers: HeaderList): ResponseHead {
  const httpStatus = headerValue(headers, ':status');
  const contentType = headerValue(headers, 'content-type');
  if (httpStatus !== '200' || !isGrpcContentType(contentType)) {
    return { type: 'ended', status: statusOfHttp(httpStatus, contentType ?? 'no content-type') };
  }
  const encoding = headerValue(headers, 'grpc-encoding') ?? 'identity';
  if (encoding === 'identity') return { type: 'open' };
  const message = `the server compressed its response with ${encoding}, which this client does not accept`;
  return { type: 'ended', status: { code: UNIMPLEMENTED, message } };
}

function endedStatus(headers: HeaderList): RpcStatus {
  const status = receivedStatus(headers);
  if (status) return status;
  const httpStatus = headerValue(headers, ':status');
  if (httpStatus === '200') return NO_STATUS;
  return statusOfHttp(httpStatus, headerValue(headers, 'content-type') ?? 'no content-type');
}

export function readTrailers(trailers: HeaderList): RpcStatus {
  let status = trailersCache.get(trailers);
  if (status === undefined) {
    status = receivedStatus(trailers) ?? NO_STATUS;
    trailersCache.set(trailers, status);
  }
  return status;
}

const NO_STATUS: RpcStatus = { code: UNKNOWN, message: 'the response ended without a status' };

/** The stream ended with a DATA frame, so the status is unknown. */
export const NO_TRAILERS: RpcStatus = {
  code: INTERNAL,
  message: 'the response ended without trailers',
};

/** A unary call that succeeded must have exactly one message. */
export const NO_MESSAGE: RpcStatus = {
  code: INTERNAL,
  message: 'the response has no message',
};
export const TWO_MESSAGES: RpcStatus = {
  code: INTERNAL,
  message: 'the response has more than one message',
};
