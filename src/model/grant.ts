/**
 * A grant as data: the name of the lock, and the token. Holders present it to guards, possibly as text from
 * another process.
 */
import { HoldfastError } from './errors.ts';
import type { SealedToken } from './seal.ts';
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
  readonly token: string;
  readonly authorityName: string | undefined;
  readonly holder: string;
  readonly held: boolean;
  readonly order?: number | undefined;
}

/** Guards store the name with each mark. */
export const AUTHORITY_NAME_LENGTH_MAX = 64;

/**
 * A grant may pass from process to process. Each holder after the first gets a higher multiple of this as the base of
 * its orders, and adds its own operation numbers. So guards refuse the operations of earlier holders.
 */
export const ORDERS_PER_HOLDER: number = 2 ** 32;

/** A recipe whose grants exclude each other by name. */
export type LockKind = 'lock' | 'read-write-lock' | 'semaphore';

export interface GrantData {
  /** The name of the lock, including the client's namespace. A multi-lock has several names. */
  readonly lock: string | readonly string[];
  readonly token: Token | string | number;
  /** The recipe. @default 'lock' */
  readonly kind?: string | undefined;
  /** Needed for read-write locks. A `read` grant is shared with other readers. */
  readonly mode?: 'read' | 'write' | undefined;
  /** For semaphores: the number of the permit. */
  readonly slot?: number | undefined;
  /** The name of the authority. Guards do not mix tokens of different authorities. */
  readonly authorityName?: string | undefined;
  /** The name of the holder, for messages. */
  readonly holder?: string | undefined;
  /** A number below 2^32 that rises with each write of one grant, so that guards refuse a delayed older write. */
  readonly order?: number | undefined;
  /** `false` if the grant had already ended when it was converted to this data. */
  readonly held?: boolean | undefined;
}

/** A grant that this process holds. */
export interface HeldGrant extends GrantData {
  readonly ensureHeld?: () => void;
  /** The caller has just confirmed at the authority that it holds this grant. */
  readonly fresh?: boolean | undefined;
}

export type GrantLike = HeldGrant | SealedToken;

/** The result of `validateGrant`. `locks` and `token` are `undefined` if only the seal contains them. */
export interface ValidatedGrant
  extends Omit<HeldGrant, 'lock' | 'token' | 'kind' | 'held' | 'ensureHeld' | 'fresh'> {
  readonly ensureHeld?: (() => void) | undefined;
  readonly locks: readonly string[] | undefined;
  readonly token: Token | undefined;
  readonly kind: string;
  readonly seal?: string | undefined;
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

/** `revive` may replace values, as in `JSON.parse`. Errors: `token-invalid`. */
export function parseGrant(
  text: string,
  revive?: (name: string, value: unknown) => unknown,
): GrantData {
  try {
    const parsed: unknown = JSON.parse(text, revive);
    if (typeof parsed === 'object' && parsed !== null) return parsed as GrantData;
  } catch {
    // Reported below.
  }
  throw invalid(text);
}

/** Validates a presented grant. `more` overrides its fields. Errors: `token-invalid`. */
export function validateGrant(
  grant: GrantLike,
  more: Pick<GrantData, 'order' | 'holder'> = {},
): ValidatedGrant {
  if (typeof grant !== 'object' || grant === null) throw invalid(grant);
  const { seal, resource, lock = resource, kind, slot } = grant as HeldGrant & Partial<SealedToken>;
  const { token, authorityName, mode } = grant as HeldGrant;
  // A live grant has its own `ensureHeld`. A grant parsed from text only records whether it was held.
  const { ensureHeld = (grant as HeldGrant).held === false ? refuseEnded : undefined } =
    grant as HeldGrant;
  const { holder = grant.holder } = more;
  const order = addOrders((grant as HeldGrant).order, more.order);
  const locks = typeof lock === 'string' ? [lock] : lock;
  const isText = (value: unknown): boolean => value === undefined || typeof value === 'string';
  const isCount = (value: unknown, least: number): boolean =>
    Number.isSafeInteger(value) && (value as number) >= least;
  const isValid =
    Array.isArray(locks) &&
    locks.length > 0 &&
    // Different names with lone surrogates can be the same name to the authority.
    locks.every((name) => typeof name === 'string' && name.isWellFormed()) &&
    [holder, authorityName, kind, seal].every(isText) &&
    (authorityName?.length ?? 0) <= AUTHORITY_NAME_LENGTH_MAX &&
    (mode === undefined || mode === 'read' || mode === 'write') &&
    (ensureHeld === undefined || typeof ensureHeld === 'function') &&
    (kind === 'semaphore' ? isCount(slot, 0) : slot === undefined) &&
    (order === undefined || isCount(order, 1));
  if (!isValid) throw invalid(grant);
  if (kind === 'read-write-lock' && mode === undefined) throw withoutMode();
  return {
    locks,
    token: parseToken(token),
    seal,
    kind: exclusiveKind(kind),
    slot,
    order,
    holder,
    // Clients in other languages send '' for a missing name. It must not replace the name of the real authority.
    authorityName: authorityName || undefined,
    mode,
    ensureHeld,
  };
}

/**
 * Adds a holder's own operation number to its base order. The number must be below `ORDERS_PER_HOLDER`. A larger
 * number, such as a time in ms, would look like the order of a later holder, and guards would refuse the real holder.
 * Errors: `token-invalid`.
 */
function addOrders(first: number | undefined, own: number | undefined): number | undefined {
  for (const order of [first, own]) {
    if (order === undefined || (Number.isInteger(order) && order >= 1)) continue;
    throw new HoldfastError('token-invalid', 'order: expected a whole number from 1');
  }
  const holder = orderOfHolder(first);
  if (holder !== undefined && holder !== first) throw orderTooLarge(first);
  if (orderOfHolder(own) !== undefined) throw orderTooLarge(own);
  if (own === undefined) return first;
  return holder === undefined ? own : holder + own;
}

function orderTooLarge(order: number | undefined): HoldfastError {
  const text = `order: ${order} is too large: number the operations of a grant from 1, and not by the time`;
  return new HoldfastError('token-invalid', text);
}

/** The part of an order that all operations of one holder share. */
export function orderOfHolder(order = 0): number | undefined {
  return order < ORDERS_PER_HOLDER ? undefined : order - (order % ORDERS_PER_HOLDER);
}

/**
 * Returns the order to compare with `highest`, the highest order seen under the same token. Returns `undefined` if the
 * operation has no number of its own and both orders belong to the same holder.
 */
export function comparableOrder(order = 0, highest = 0): number | undefined {
  const hasNumber = order % ORDERS_PER_HOLDER !== 0;
  return hasNumber || orderOfHolder(order) !== orderOfHolder(highest) ? order : undefined;
}

/** Whether an operation with a higher order was already seen under the same token. */
export function isOutdated(order: number | undefined, highest = 0): boolean {
  return (comparableOrder(order, highest) ?? highest) < highest;
}

function refuseEnded(): never {
  const text =
    'the grant had ended before it was shown: acquire the lock again, and await all work under it';
  throw new HoldfastError('grant-lost', text);
}

/** Without the mode, a reader could write. */
function withoutMode(): HoldfastError {
  const text =
    'a grant of a read-write lock needs its mode: show the grant itself, its text, or { lock, kind, mode, token }';
  return new HoldfastError('token-invalid', text);
}

function invalid(shown: unknown): HoldfastError {
  if (shown instanceof Promise)
    return new HoldfastError('token-invalid', 'this is a promise, not a grant: await `acquire`');
  // `String` throws for an object whose `toString` is no function, as a client may send it.
  const isNumber = typeof shown !== 'object' && /^\d+$/.test(String(shown));
  return new HoldfastError(
    'token-invalid',
    isNumber
      ? `the number ${shown} does not say which lock it is of: show the grant itself, its text, or { lock, token }`
      : 'this is not a grant: show what `acquire` answered, its text, or { lock, token }',
  );
}
