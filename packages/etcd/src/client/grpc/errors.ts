/**
 * Maps gRPC statuses to error codes, and decides whether a failed write may have been applied.
 *
 * A status code isn't enough for either job. etcd uses one code for unrelated errors, and grpc-js
 * and proxies use the same codes for transport failures. So we identify etcd's errors by their
 * text, as etcd's own client does, and assume that any other failure may have applied the write.
 */
import { type StatusObject, status } from '@grpc/grpc-js';
import { type ErrorCode, HoldfastError } from 'holdfast';

/** Whether a call can change data. */
export type CallEffect = 'read' | 'write';

/** The errors that etcd returns when it rejects a request without applying it. */
const REJECTIONS: ReadonlyMap<string, ErrorCode> = new Map<string, ErrorCode>([
  ['etcdserver: key is not provided', 'invalid-argument'],
  ['etcdserver: key not found', 'invalid-argument'],
  ['etcdserver: duplicate key given in txn request', 'invalid-argument'],
  ['etcdserver: too large lease TTL', 'invalid-argument'],
  ['etcdserver: too many operations in txn request', 'request-too-large'],
  ['etcdserver: request is too large', 'request-too-large'],
  ['etcdserver: too many requests', 'resource-exhausted'],
  ['etcdserver: requested lease not found', 'lease-not-found'],
  ['etcdserver: lease already exists', 'conflict'],
  ['etcdserver: mvcc: required revision has been compacted', 'compacted'],
  ['etcdserver: mvcc: required revision is a future revision', 'future-revision'],
  ['etcdserver: authentication is not enabled', 'invalid-argument'],
  ['etcdserver: authentication failed, invalid user ID or password', 'unauthenticated'],
  ['auth: authentication failed, password was given for no password user', 'unauthenticated'],
  ['etcdserver: user name is empty', 'unauthenticated'],
  ['etcdserver: revision of auth store is old', 'unauthenticated'],
  ['etcdserver: invalid auth token', 'unauthenticated'],
  ['etcdserver: permission denied', 'permission-denied'],
  ['etcdserver: no leader', 'unavailable'],
  ['etcdserver: not leader', 'unavailable'],
  ['etcdserver: unhealthy cluster', 'unavailable'],
  ['etcdserver: rpc not supported for learner', 'unavailable'],
  ['etcdserver: not capable', 'unsupported'],
]);

/** etcd applies the write that fills its quota, but reports this error for that write too. */
const NO_SPACE = 'etcdserver: mvcc: database space exceeded';
/** A request that's far over the size limit is rejected by gRPC before it reaches etcd. */
const TOO_LARGE = 'grpc: received message larger than max';

/**
 * Error codes by gRPC status. Any other status is `unavailable`, so the channel tries another
 * member.
 */
const BY_STATUS: Partial<Record<status, ErrorCode>> = {
  [status.DEADLINE_EXCEEDED]: 'deadline-exceeded',
  [status.PERMISSION_DENIED]: 'permission-denied',
  [status.UNAUTHENTICATED]: 'unauthenticated',
  [status.DATA_LOSS]: 'corrupt',
};

/**
 * Converts a gRPC status to an error. `isSentWrite` is false for reads, and for writes that never
 * reached a connection.
 */
export function toError(
  { code, details }: Pick<StatusObject, 'code' | 'details'>,
  isSentWrite: boolean,
): HoldfastError {
  const rejection = details.startsWith(TOO_LARGE) ? 'request-too-large' : REJECTIONS.get(details);
  if (rejection) return new HoldfastError(rejection, details);
  const errorCode = details === NO_SPACE ? 'no-space' : (BY_STATUS[code] ?? 'unavailable');
  const message = details.startsWith('etcdserver: ')
    ? details
    : `The request to etcd failed: ${details || `gRPC status ${code}`}`;
  return new HoldfastError(errorCode, message, { outcome: isSentWrite ? 'unknown' : 'rejected' });
}

/**
 * Converts etcd's reason for canceling a watch to an error. Newer releases prefix it with a status.
 */
export function toWatchError(reason: string): HoldfastError {
  const details = reason.replace(/^rpc error: .* desc = /, '') || 'etcd canceled the watch';
  return toError({ code: status.UNAVAILABLE, details }, false);
}
