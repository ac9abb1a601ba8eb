/**
 * A grant as data: the name of the lock, and the token. Holders present it to guards, possibly as text from
 * another process.
 */
import { HoldfastError } from './errors.ts';
import type { SignedToken } from './signed-token.ts';
import { parseToken, type Token } from './token.ts';

export type GrantKind =
  | 'lock'
  | 'read-write-lock'
  | 'semaphore'
  | 'multi-lock'
  | 'election'
  | 'group';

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

/** A primitive whose grants exclude each other by name. */
export type LockKind = 'lock' | 'read-write-lock' | 'semaphore';

export interface GrantData {
  /** The name of the lock, including the client's namespace. A multi-lock has several names. */
  readonly lock: string | readonly string[];
  readonly token: Token | string;
  /** The primitive. @default 'lock' */
  readonly kind?: string | undefined;
  /** Needed for read-write locks. A `read` grant is shared with other readers. */
  readonly mode?: 'read' | 'write' | undefined;
  /** For semaphores: the number of the permit. */
  readonly slot?: number | undefined;
  /** The backend ID. Guards do not mix tokens of different backends. */
  readonly backendId?: string | undefined;
  /** The client's namespace, with which `lock` begins. The PostgreSQL guard allows each namespace its own backend ID. */
  readonly namespace?: string | undefined;
  /**
   * Whether the token comes from a share of a stock or from `unique`. Such a token has no lease, so no backend lists its
   * holder.
   */
  readonly isPermanent?: boolean | undefined;
  /** The name of the holder, for messages. */
  readonly holder?: string | undefined;
  /**
   * The holder's session. It tells apart two holders to whom a split brain gave the same token. A permanent token has
   * no session.
   */
  readonly sessionId?: string | undefined;
  /** `false` if the grant had already ended when it was converted to this data. */
  readonly held?: boolean | undefined;
}

/** A grant that this process holds. */
interface HeldGrant extends GrantData {
  readonly ensureHeld?: () => void;
}

/** A guard that can refuse all earlier holders of a lock at once. `withLock` and `lead` take it in their option `guards`. */
export interface Fenceable {
  /**
   * Fences off all earlier holders, by durably advancing the lock's high-water mark to this grant's token. It doesn't use up a
   * single-use token. Errors: `stale-token`, `token-too-old`.
   */
  fence(grant: HeldGrant, options?: { readonly signal?: AbortSignal | undefined }): Promise<void>;
}

export type GrantLike = HeldGrant | SignedToken;

/** The result of `validateGrant`. `locks` and `token` are `undefined` if only the signed token contains them. */
export interface ValidatedGrant
  extends Omit<HeldGrant, 'lock' | 'token' | 'kind' | 'held' | 'ensureHeld'> {
  readonly ensureHeld?: (() => void) | undefined;
  readonly locks: readonly string[] | undefined;
  readonly token: Token | undefined;
  readonly kind: string;
  readonly signed?: string | undefined;
}

/** Locks, multi-locks and elections of one name exclude each other, so they are one lock to a guard. */
function exclusiveKind(kind: string | undefined): string {
  return kind === undefined || kind === 'multi-lock' || kind === 'election' ? 'lock' : kind;
}

/** Formats a grant as ASCII text, which fits into an HTTP header. */
export function formatGrant(grant: object): string {
  const escaped = (char: string): string =>
    `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return JSON.stringify(grant).replace(/[\u007f-\uffff]/g, escaped);
}

/** Errors: `invalid-token`. */
export function parseGrant(text: string): GrantData {
  try {
    const parsed: unknown = JSON.parse(text);
    if (typeof parsed === 'object' && parsed !== null) return parsed as GrantData;
  } catch {
    // Invalid JSON gets the same error as JSON that is no object.
  }
  throw invalid(text);
}

/** Validates a presented grant. `more` overrides its fields. Errors: `invalid-token`. */
export function validateGrant(
  grant: GrantLike,
  more: Pick<GrantData, 'holder'> = {},
): ValidatedGrant {
  if (typeof grant !== 'object' || grant === null) throw invalid(grant);
  const {
    signed,
    resource,
    lock = resource,
    kind,
    slot,
  } = grant as HeldGrant & Partial<SignedToken>;
  const { token, backendId, mode, sessionId, namespace, isPermanent } = grant as HeldGrant;
  // A live grant has its own `ensureHeld`. A grant parsed from text only records whether it was held.
  const { ensureHeld = (grant as HeldGrant).held === false ? throwEnded : undefined } =
    grant as HeldGrant;
  const { holder = grant.holder } = more;
  const locks = typeof lock === 'string' ? [lock] : lock;
  const isText = (value: unknown): boolean => value === undefined || typeof value === 'string';
  const isValid =
    Array.isArray(locks) &&
    locks.length > 0 &&
    // Different names with lone surrogates can be the same name to the backend.
    locks.every((name) => typeof name === 'string' && name.isWellFormed()) &&
    [holder, backendId, kind, signed, sessionId, namespace].every(isText) &&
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
    signed,
    kind: exclusiveKind(kind),
    slot,
    sessionId: sessionId || undefined,
    holder,
    // Clients in other languages send '' for a missing name. It must not replace the real backend ID.
    backendId: backendId || undefined,
    namespace,
    isPermanent: isPermanent === true || undefined,
    mode,
    ensureHeld,
  };
}

function throwEnded(): never {
  const text =
    'the grant had ended before it was shown: acquire the lock again, and await all work under it';
  throw new HoldfastError('lock-lost', text);
}

/** Without the mode, a reader could write. */
function withoutMode(): HoldfastError {
  const text =
    'a grant of a read-write lock needs its mode: show the grant itself, its text, or { lock, kind, mode, token }';
  return new HoldfastError('invalid-token', text);
}

function invalid(shown: unknown): HoldfastError {
  if (shown instanceof Promise)
    return new HoldfastError('invalid-token', 'this is a promise, not a grant: await `acquire`');
  // `String` throws for an object whose `toString` is no function, as a client may send it.
  const isNumber = typeof shown !== 'object' && /^\d+$/.test(String(shown));
  return new HoldfastError(
    'invalid-token',
    isNumber
      ? `the number ${shown} does not say which lock it is of: show the grant itself, its text, or { lock, token }`
      : 'this is not a grant: show what `acquire` answered, its text, or { lock, token }',
  );
}
