/**
 * Serializes and validates grants. To a guard, a grant is just data: mainly a lock name and a
 * fencing token. It may arrive as a string from another process.
 */
import { HoldfastError } from './errors.ts';
import { parseToken, type Token } from './token.ts';

export type GrantKind =
  'lock' | 'read-write-lock' | 'semaphore' | 'multi-lock' | 'election' | 'group';

/** The JSON form of a grant, for logs and for guards in other processes. */
export interface GrantRecord {
  readonly lock: string | readonly string[];
  readonly kind: GrantKind;
  readonly mode?: 'read' | 'write' | undefined;
  readonly slot?: number;
  readonly name: string;
  /** The client's namespace, if it has one. */
  readonly namespace?: string | undefined;
  readonly token: Token;
  readonly backendId: string | undefined;
  readonly holder: string;
  readonly sessionId: string;
  readonly held: boolean;
}

/** The length of a backend ID is limited, because guards store it. */
export const BACKEND_ID_LENGTH_MAX = 64;
const SESSION_ID_LENGTH_MAX = 64;

/** The kinds of lock that a guard distinguishes. */
export type LockKind = 'lock' | 'read-write-lock' | 'semaphore';

export interface GrantData {
  /**
   * The lock's name, including the client's namespace. It's a list if several locks were acquired
   * together.
   */
  readonly lock: string | readonly string[];
  readonly token: Token | string;
  /** The kind of primitive that issued the grant. @default 'lock' */
  readonly kind?: string | undefined;
  /** Required for read-write locks. A `read` grant is shared with other readers. */
  readonly mode?: 'read' | 'write' | undefined;
  /** For a semaphore, the permit's number. */
  readonly slot?: number | undefined;
  /**
   * Identifies the lock backend that issued the token. Guards never compare tokens from different
   * backends.
   */
  readonly backendId?: string | undefined;
  /**
   * The client's namespace, which is a prefix of `lock`. The PostgreSQL guard lets each namespace
   * use a different lock backend.
   */
  readonly namespace?: string | undefined;
  /**
   * True if the token comes from `locks.stock` or `locks.unique`. These tokens don't have a lease,
   * so the backend doesn't list a holder for them.
   */
  readonly isPermanent?: boolean | undefined;
  /** The holder's name, which appears in error messages. */
  readonly holder?: string | undefined;
  /**
   * The holder's session ID. It distinguishes two holders that got the same token during a split
   * brain. Permanent tokens don't have a session.
   */
  readonly sessionId?: string | undefined;
  /** False if the lock had already been lost or released when the grant was serialized. */
  readonly held?: boolean | undefined;
}

/** A grant that this process holds, or the data from a grant that another process holds. */
export interface GrantLike extends GrantData {
  readonly ensureHeld?: () => void;
}

/**
 * A guard that can fence off all earlier holders of a lock in one step. Pass it in the `guards`
 * option of `withLock` or `lead`.
 */
export interface Fenceable {
  /**
   * Fences off all earlier holders by durably advancing the lock's high-water mark to this grant's
   * token. This doesn't use up a single-use token. Throws `stale-token` if the guard has seen a
   * newer holder, or `token-too-old` if the token is too old to check.
   */
  fence(grant: GrantLike, options?: { readonly signal?: AbortSignal | undefined }): Promise<void>;
}

/** The result of `validateGrant`. */
export interface ValidatedGrant
  extends Omit<GrantLike, 'lock' | 'token' | 'kind' | 'held' | 'ensureHeld'> {
  readonly ensureHeld?: (() => void) | undefined;
  readonly locks: readonly string[];
  readonly token: Token;
  readonly kind: string;
}

/**
 * Locks, multi-locks, and elections with the same name exclude each other, so guards treat them as
 * the same lock.
 */
function exclusiveKind(kind: string | undefined): string {
  return kind === undefined || kind === 'multi-lock' || kind === 'election' ? 'lock' : kind;
}

/** Serializes a grant as ASCII-only JSON, so that it can be sent in an HTTP header. */
export function formatGrant(grant: object): string {
  const escaped = (char: string): string =>
    `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return JSON.stringify(grant).replace(/[\u007f-\uffff]/g, escaped);
}

/** Parses a serialized grant. Throws `invalid-token` if it isn't a JSON object. */
export function parseGrant(text: string): GrantData {
  try {
    const parsed: unknown = JSON.parse(text);
    if (typeof parsed === 'object' && parsed !== null) return parsed as GrantData;
  } catch {
    // Fall through, so that invalid JSON gets the same error as JSON that isn't an object.
  }
  throw invalid(text);
}

/**
 * Validates a grant that was passed to a guard, and throws `invalid-token` if it's malformed.
 * Fields in `more` override the grant's own.
 */
export function validateGrant(
  grant: GrantLike,
  more: Pick<GrantData, 'holder'> = {},
): ValidatedGrant {
  if (typeof grant !== 'object' || grant === null) throw invalid(grant);
  const { lock, kind, slot, token, backendId, mode, sessionId, namespace, isPermanent } = grant;
  // A live grant has its own `ensureHeld`. A parsed grant only tells us whether it was held when it
  // was serialized.
  const { ensureHeld = grant.held === false ? throwEnded : undefined } = grant;
  const { holder = grant.holder } = more;
  const locks = typeof lock === 'string' ? [lock] : lock;
  const isText = (value: unknown): boolean => value === undefined || typeof value === 'string';
  const isValid =
    Array.isArray(locks) &&
    locks.length > 0 &&
    // Lone surrogates are rejected because the backend could see two different names as equal.
    locks.every((name) => typeof name === 'string' && name.isWellFormed()) &&
    [holder, backendId, kind, sessionId, namespace].every(isText) &&
    locks.every((name) => name.startsWith(namespace ?? '')) &&
    (backendId?.length ?? 0) <= BACKEND_ID_LENGTH_MAX &&
    (sessionId?.length ?? 0) <= SESSION_ID_LENGTH_MAX &&
    (mode === undefined || mode === 'read' || mode === 'write') &&
    (ensureHeld === undefined || typeof ensureHeld === 'function') &&
    (kind === 'semaphore' ? Number.isSafeInteger(slot) && slot! >= 0 : slot === undefined);
  if (!isValid) throw invalid(grant);
  if (kind === 'read-write-lock' && mode === undefined) throw withoutMode();
  return {
    locks,
    token: parseToken(token),
    kind: exclusiveKind(kind),
    slot,
    sessionId: sessionId || undefined,
    holder,
    // Clients in other languages send '' for a missing backend ID, which must not overwrite the
    // real one.
    backendId: backendId || undefined,
    namespace,
    isPermanent: isPermanent === true || undefined,
    mode,
    ensureHeld,
  };
}

function throwEnded(): never {
  const text =
    'The lock was no longer held when its grant was serialized, because it had expired or been released. Acquire it again. If your code released it, await everything that uses the lock first.';
  throw new HoldfastError('lock-lost', text);
}

/** The mode is required because a reader could otherwise pass as a writer. */
function withoutMode(): HoldfastError {
  const text =
    'The grant for a read-write lock must include its mode. Pass the grant itself, String(grant), or { lock, kind, mode, token }.';
  return new HoldfastError('invalid-token', text);
}

function invalid(shown: unknown): HoldfastError {
  if (shown instanceof Promise)
    return new HoldfastError(
      'invalid-token',
      'Expected a grant, but got a promise. Did you forget to await `acquire`?',
    );
  // Skip objects, because a client could send one whose `toString` isn't a function, and `String`
  // would throw.
  const isNumber = typeof shown !== 'object' && /^\d+$/.test(String(shown));
  return new HoldfastError(
    'invalid-token',
    isNumber
      ? `The token ${shown} isn't enough by itself, because the guard also needs the lock's name. Pass the grant itself, String(grant), or { lock, token }.`
      : 'This value is not a grant. Pass the grant that `acquire` returned, String(grant), or { lock, token }.',
  );
}
