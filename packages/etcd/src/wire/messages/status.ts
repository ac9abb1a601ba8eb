/**
 * Maps gRPC status codes and etcd's error messages to and from the codes in `model/errors.ts`.
 *
 * etcd clients recognize errors by their message, so ours have to match byte for byte. The status
 * codes match etcd 3.4 and 3.5.
 *
 *   server: statusOf(error) → { code, message }
 *   client: errorOf({ code, message }, 'read' | 'write') → HoldfastError, with its outcome
 */
import { type ErrorCode, HoldfastError, type Outcome } from 'holdfast';

export const OK = 0;
export const CANCELLED = 1;
export const UNKNOWN = 2;
export const INVALID_ARGUMENT = 3;
export const DEADLINE_EXCEEDED = 4;
export const NOT_FOUND = 5;
const ALREADY_EXISTS = 6;
const PERMISSION_DENIED = 7;
export const RESOURCE_EXHAUSTED = 8;
export const FAILED_PRECONDITION = 9;
const ABORTED = 10;
export const UNIMPLEMENTED = 12;
export const INTERNAL = 13;
export const UNAVAILABLE = 14;
export const DATA_LOSS = 15;
const UNAUTHENTICATED = 16;

/** The status in the trailers of a gRPC call. */
export interface RpcStatus {
  readonly code: number;
  readonly message: string;
}

interface StatusLine extends RpcStatus {
  /** The code of the HoldfastError that a client throws for this status. */
  readonly error: ErrorCode;
  /** A write that fails with this status may still have been executed. */
  readonly unknownOutcome?: boolean;
}

/**
 * etcd's errors, except for operations that neither our client nor our server supports. The keys
 * are our own names. Each row lists the gRPC code, the message without its `etcdserver: ` prefix,
 * our error code, and `true` if a write may have been executed anyway.
 */
const TABLE = {
  // INVALID_ARGUMENT
  emptyKey: [3, 'key is not provided', 'key-empty'],
  keyNotFound: [3, 'key not found', 'key-not-found'],
  valueProvided: [3, 'value is provided', 'value-provided'],
  leaseProvided: [3, 'lease is provided', 'lease-provided'],
  tooManyOps: [3, 'too many operations in txn request', 'too-many-operations'],
  duplicateKey: [3, 'duplicate key given in txn request', 'duplicate-key'],
  requestTooLarge: [3, 'request is too large', 'request-too-large'],
  authFailed: [3, 'authentication failed, invalid user ID or password', 'unauthenticated'],
  userEmpty: [3, 'user name is empty', 'unauthenticated'],
  roleEmpty: [3, 'role name is empty', 'invalid-argument'],
  permissionNotGiven: [3, 'permission not given', 'invalid-argument'],
  invalidAuthManagement: [3, 'invalid auth management', 'invalid-argument'],
  authOldRevision: [3, 'revision of auth store is old', 'unauthenticated'],
  invalidDowngradeTarget: [3, 'invalid downgrade target version', 'invalid-argument'],
  invalidSortOption: [3, 'invalid sort option', 'invalid-argument'],
  // NOT_FOUND
  leaseNotFound: [5, 'requested lease not found', 'lease-not-found'],
  memberNotFound: [5, 'member not found', 'invalid-argument'],
  // PERMISSION_DENIED
  permissionDenied: [7, 'permission denied', 'permission-denied'],
  // RESOURCE_EXHAUSTED
  noSpace: [8, 'mvcc: database space exceeded', 'no-space'],
  tooManyRequests: [8, 'too many requests', 'resource-exhausted'],
  // FAILED_PRECONDITION
  leaseExists: [9, 'lease already exists', 'lease-exists'],
  notEnoughStarted: [9, 're-configuration failed due to not enough started members', 'unsupported'],
  memberNotLearner: [9, 'can only promote a learner member', 'unsupported'],
  notLeader: [9, 'not leader', 'unavailable'],
  badTransferee: [9, 'bad leader transferee', 'unsupported'],
  authNotEnabled: [9, 'authentication is not enabled', 'invalid-argument'],
  rootUserNotExist: [9, 'root user does not exist', 'invalid-argument'],
  rootRoleNotExist: [9, 'root user does not have root role', 'invalid-argument'],
  userExists: [9, 'user name already exists', 'already-exists'],
  userNotFound: [9, 'user name not found', 'invalid-argument'],
  roleExists: [9, 'role name already exists', 'already-exists'],
  roleNotFound: [9, 'role name not found', 'invalid-argument'],
  roleNotGranted: [9, 'role is not granted to the user', 'invalid-argument'],
  permissionNotGranted: [9, 'permission is not granted to the role', 'invalid-argument'],
  // OUT_OF_RANGE
  compacted: [11, 'mvcc: required revision has been compacted', 'compacted'],
  futureRevision: [11, 'mvcc: required revision is a future revision', 'future-revision'],
  leaseTtlTooLarge: [11, 'too large lease TTL', 'lease-ttl-too-large'],
  // UNAUTHENTICATED
  invalidAuthToken: [16, 'invalid auth token', 'unauthenticated'],
  // UNAVAILABLE
  noLeader: [14, 'no leader', 'unavailable'],
  leaderChanged: [14, 'leader changed', 'unavailable', true],
  stopped: [14, 'server stopped', 'unavailable', true],
  timeout: [14, 'request timed out', 'unavailable', true],
  timeoutLeader: [
    14,
    'request timed out, possibly due to previous leader failure',
    'unavailable',
    true,
  ],
  timeoutConnection: [
    14,
    'request timed out, possibly due to connection lost',
    'unavailable',
    true,
  ],
  timeoutApply: [
    14,
    'request timed out, waiting for the applied index took too long',
    'unavailable',
    true,
  ],
  unhealthy: [14, 'unhealthy cluster', 'unavailable'],
  notCapable: [14, 'not capable', 'unsupported'],
  notForLearner: [14, 'rpc not supported for learner', 'unsupported'],
  // CANCELLED
  watchCanceled: [1, 'watch canceled', 'cancelled', true],
  requestCanceled: [1, 'request canceled', 'cancelled', true],
  // DEADLINE_EXCEEDED
  contextDeadline: [4, 'context deadline exceeded', 'deadline-exceeded', true],
  // DATA_LOSS
  corrupt: [15, 'corrupt cluster', 'corrupt'],
} as const;

export type StatusName = keyof typeof TABLE;

/** The rows of `TABLE` as objects, with their full texts. A server throws one as `rpcError('userNotFound')`. */
export const STATUS: Readonly<Record<StatusName, StatusLine>> = Object.fromEntries(
  Object.entries<readonly [number, string, ErrorCode, boolean?]>(TABLE).map(
    ([name, [code, message, error, unknownOutcome = false]]) => [
      name,
      { code, message: `etcdserver: ${message}`, error, unknownOutcome },
    ],
  ),
) as Record<StatusName, StatusLine>;

/**
 * Errors without the prefix `etcdserver: `, from etcd's lock and election services and Go's
 * contexts.
 */
const PLAIN: readonly StatusLine[] = [
  // Sent while the cluster elects a new leader.
  { code: UNKNOWN, message: 'raft proposal dropped', error: 'unavailable', unknownOutcome: true },
  { code: UNKNOWN, message: 'mutex: session is expired', error: 'session-lost' },
  { code: UNKNOWN, message: 'election: not leader', error: 'not-leader' },
  { code: UNKNOWN, message: 'election: no leader', error: 'no-leader' },
  { code: UNKNOWN, message: '"leader" field must be provided', error: 'invalid-argument' },
  {
    code: UNKNOWN,
    message: 'auth: authentication failed, password was given for no password user',
    error: 'unauthenticated',
  },
  { code: CANCELLED, message: 'context canceled', error: 'cancelled', unknownOutcome: true },
  {
    code: DEADLINE_EXCEEDED,
    message: 'context deadline exceeded',
    error: 'deadline-exceeded',
    unknownOutcome: true,
  },
];

const BY_TEXT: ReadonlyMap<string, StatusLine> = new Map(
  [...Object.values<StatusLine>(STATUS), ...PLAIN].map((entry) => [entry.message, entry]),
);

/**
 * The status that a server sends for each error code. A `StatusName` sends etcd's code and text. A
 * number is a gRPC code, sent with the error's own message.
 */
const BY_ERROR: Readonly<Record<ErrorCode, StatusName | number>> = {
  'invalid-argument': INVALID_ARGUMENT,
  'key-empty': 'emptyKey',
  'key-too-large': INVALID_ARGUMENT,
  'value-provided': 'valueProvided',
  'lease-provided': 'leaseProvided',
  'key-not-found': 'keyNotFound',
  'too-many-operations': 'tooManyOps',
  'duplicate-key': 'duplicateKey',
  'request-too-large': 'requestTooLarge',
  compacted: 'compacted',
  'future-revision': 'futureRevision',
  'no-space': 'noSpace',
  'lease-not-found': 'leaseNotFound',
  'lease-exists': 'leaseExists',
  'lease-ttl-too-large': 'leaseTtlTooLarge',
  unauthenticated: UNAUTHENTICATED,
  'permission-denied': 'permissionDenied',
  'resource-exhausted': RESOURCE_EXHAUSTED,
  unavailable: UNAVAILABLE,
  'deadline-exceeded': DEADLINE_EXCEEDED,
  cancelled: CANCELLED,
  closed: 'stopped',
  unsupported: UNIMPLEMENTED,
  corrupt: 'corrupt',
  'store-in-use': UNAVAILABLE,
  'not-found': UNAVAILABLE,
  'storage-failed': UNAVAILABLE,
  // The request may have been applied, and the gateway continues when the epoch number is raised.
  'epoch-regressed': UNAVAILABLE,
  'not-acquired': ABORTED,
  'session-lost': FAILED_PRECONDITION,
  'lock-lost': FAILED_PRECONDITION,
  'not-leader': FAILED_PRECONDITION,
  'no-leader': FAILED_PRECONDITION,
  deadlock: ABORTED,
  'job-failed': FAILED_PRECONDITION,
  conflict: ABORTED,
  'already-exists': ALREADY_EXISTS,
  'stale-token': FAILED_PRECONDITION,
  'token-too-old': FAILED_PRECONDITION,
  'in-doubt': FAILED_PRECONDITION,
  'idempotency-conflict': FAILED_PRECONDITION,
  'wrong-lock': FAILED_PRECONDITION,
  'backend-mismatch': FAILED_PRECONDITION,
  'invalid-token': INVALID_ARGUMENT,
  'token-unsigned': INVALID_ARGUMENT,
  'invalid-proof': INVALID_ARGUMENT,
  internal: INTERNAL,
};

/** The error code for each gRPC code, for statuses with an unknown text. */
const BY_CODE: readonly (readonly [ErrorCode, unknownOutcome: boolean])[] = [
  ['internal', true], // OK, which is not an error
  ['cancelled', true],
  ['internal', true], // UNKNOWN
  ['invalid-argument', false],
  ['deadline-exceeded', true],
  ['invalid-argument', false], // NOT_FOUND
  ['already-exists', false],
  ['permission-denied', false],
  ['resource-exhausted', false],
  ['invalid-argument', false], // FAILED_PRECONDITION
  ['conflict', false],
  ['invalid-argument', false], // OUT_OF_RANGE
  ['unsupported', false],
  ['internal', true],
  ['unavailable', true],
  ['corrupt', true],
  ['unauthenticated', false],
];

/** The statuses of errors that were created from a status. */
const OWN_STATUS = new WeakMap<Error, RpcStatus>();

/** Creates one of etcd's standard errors for a service to throw. */
export function rpcError(name: StatusName): HoldfastError {
  const entry: StatusLine = STATUS[name];
  const outcome = entry.unknownOutcome ? 'unknown' : 'rejected';
  const error = new HoldfastError(entry.error, entry.message, { outcome });
  OWN_STATUS.set(error, entry);
  return error;
}

/** An error that is sent with exactly this code and text. */
export function plainRpcError(code: number, message: string, error: ErrorCode): HoldfastError {
  const made = new HoldfastError(error, message);
  OWN_STATUS.set(made, { code, message });
  return made;
}

const TENANT_FULL = 'the tenant is full: ';

/** Clients treat it like a full store, in which they still release and delete. */
export function tenantFullError(why: string): HoldfastError {
  return plainRpcError(RESOURCE_EXHAUSTED, TENANT_FULL + why, 'no-space');
}

/**
 * The status that a server sends for an error. Hides the message of anything but a HoldfastError.
 */
export function statusOf(error: unknown): RpcStatus {
  if (!HoldfastError.is(error)) return { code: INTERNAL, message: 'internal error' };
  const own = OWN_STATUS.get(error);
  if (own) return { code: own.code, message: own.message };
  const named = BY_TEXT.get(error.message);
  if (named && named.error === error.code) return { code: named.code, message: named.message };
  // Another process may open a store that has stopped, so clients must try again.
  const known = error.details.isStopped ? UNAVAILABLE : (BY_ERROR[error.code] ?? UNKNOWN);
  if (typeof known === 'number') return { code: known, message: error.message };
  return { code: STATUS[known].code, message: STATUS[known].message };
}

/** Whether a call can change data. */
export type CallEffect = 'read' | 'write';

/**
 * The error that a client throws for a status other than OK. Its `outcome` is `unknown` if the call
 * was a write and may have been executed, and `rejected` otherwise.
 */
export function errorOf(status: RpcStatus, effect: CallEffect): HoldfastError {
  if (status.message.startsWith(TENANT_FULL))
    return plainRpcError(status.code, status.message, 'no-space');
  const known = BY_TEXT.get(status.message);
  const [code, open] = known
    ? ([known.error, known.unknownOutcome === true] as const)
    : (BY_CODE[status.code] ?? (['internal', true] as const));
  const outcome: Outcome = open && effect === 'write' ? 'unknown' : 'rejected';
  const message =
    status.message === '' ? `The server responded with gRPC code ${status.code}.` : status.message;
  const error = new HoldfastError(code, message, { outcome });
  OWN_STATUS.set(error, { code: status.code, message: status.message });
  return error;
}

/** The gRPC status from which an error was created, if any. */
export function attachedStatus(error: unknown): RpcStatus | undefined {
  return error instanceof Error ? OWN_STATUS.get(error) : undefined;
}

/** The error for the `cancel_reason` of a watch. */
export function watchCancelError(reason: string): HoldfastError {
  const prefixed = reason.startsWith('etcdserver: ') ? reason : `etcdserver: ${reason}`;
  const known = BY_TEXT.get(prefixed) ?? BY_TEXT.get(reason);
  return new HoldfastError(known?.error ?? 'unavailable', reason || 'The watch was canceled.');
}

const HTTP: readonly number[] = [
  200, 408, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401,
];

/** The HTTP status of the JSON gateway for a gRPC code. */
export function httpStatusOf(code: number): number {
  return HTTP[code] ?? 500;
}

/**
 * The gRPC code for an HTTP response without a gRPC status. It comes from a proxy, which may answer 404 or 500
 * while a route is deployed. So it says nothing about the server, and the call may succeed later.
 */
export function codeOfHttpStatus(status: number): number {
  switch (status) {
    case 400:
      return INTERNAL;
    case 401:
      return UNAUTHENTICATED;
    case 403:
      return PERMISSION_DENIED;
    default:
      return UNAVAILABLE;
  }
}
