/** The mark of a resource, which is the highest token that it has admitted, and the comparison of a grant with it. */
import { HoldfastError } from '../../model/errors.ts';
import { comparableOrder, isOutdated, orderOfHolder } from '../../model/grant.ts';
import { formatToken, parseToken, type Token } from '../../model/token.ts';
import { admitReader, admitWriter, NO_MARK, type TokenRule } from '../fence.ts';
import { ensureCanWrite, type VerifiedGrant } from '../grants/verified-grant.ts';

export interface Mark {
  /** The newest writer. */
  readonly token: Token;
  /** The newest holder that has read, or was only admitted, if it is newer than the writer. */
  readonly readers?: Token | undefined;
  /** The lowest order with which that holder may still write. `1.5` if order 2 was admitted, and has not written. */
  readonly readersFrom?: number | undefined;
  /** The highest order that has written under this token. */
  readonly order?: number | undefined;
  readonly authority?: string | undefined;
  /** The declared lock. Two guards with different locks would each admit a holder. */
  readonly lock?: string | undefined;
  /** The holder that raised the mark, and when, for the message of a refusal. */
  readonly holder?: string | undefined;
  readonly atMs?: number | undefined;
}

export interface MarkVerdict {
  readonly admitted: boolean;
  readonly mark: Mark;
}

export interface Comparison extends MarkVerdict {
  /** The mark has changed, and must be stored before the effect. */
  readonly raised: boolean;
}

/**
 * What the holder is about to do: write, under one of the rules, or read. `admit` keeps older holders and lower orders from
 * writing, and leaves a single-use token unused.
 */
export type Access = TokenRule | 'read' | 'admit';

/**
 * Compares a grant with the stored mark. The caller must store the result in the same atomic step. Errors: `grant-lost`,
 * `wrong-lock`.
 */
export function compareWithMark(
  stored: Mark | undefined,
  grant: VerifiedGrant,
  access: Access,
  atMs: number,
): Comparison {
  const mark = stored ?? { token: NO_MARK };
  ensureComparable(mark, grant);
  const { token, holder, authority = mark.authority, lock = mark.lock } = grant;
  if (access === 'read') grant.ensureHeld?.();
  else ensureCanWrite(grant);
  if (hasPassedOn(grant, access === 'read' ? { ...mark, readers: undefined } : mark)) {
    return { admitted: false, raised: false, mark };
  }
  if (access === 'read' || access === 'admit') return compareReader(mark, grant, access);
  const from = token === mark.readers ? mark.readersFrom : undefined;
  if (isOutdated(grant.order, from)) return { admitted: false, raised: false, mark };
  const { order = 0 } = mark;
  const own = comparableOrder(grant.order, order);
  const isOrdered = token === mark.token && own !== undefined;
  const isInOrder = access === 'single-use' ? own! > order : own! >= order;
  const marks = { writers: mark.token, readers: mark.readers ?? NO_MARK };
  const { admitted } = isOrdered
    ? { admitted: isInOrder && token >= marks.readers }
    : admitWriter(marks, token, access);
  const isNewer = token > mark.token;
  const raised = admitted && (isNewer || (isOrdered && own! > order));
  if (!raised) return { admitted, raised, mark };
  if (!isNewer) return { admitted, raised, mark: { ...mark, order: grant.order } };
  const newOrder = Math.max(grant.order ?? 0, from ?? 0) || undefined;
  return { admitted, raised, mark: { token, holder, atMs, order: newOrder, authority, lock } };
}

/** Compares a grant that only reads, or that is admitted before it writes. */
function compareReader(mark: Mark, grant: VerifiedGrant, access: 'read' | 'admit'): Comparison {
  const { token, authority = mark.authority, lock = mark.lock } = grant;
  const highest = highestToken(mark);
  const writers = access === 'admit' ? highest : mark.token;
  const { admitted } = admitReader({ writers, readers: NO_MARK }, token);
  if (!admitted) return { admitted, raised: false, mark };
  const holder = orderOfHolder(grant.order);
  // Storing `order - 0.5` refuses all lower orders, and leaves this order unused.
  const isNumbered = access === 'admit' && grant.order !== undefined && grant.order !== holder;
  const from = isNumbered ? grant.order! - 0.5 : holder;
  const raised = token > highest || (token === highest && (from ?? 0) > highestOrder(mark, token));
  if (!raised) return { admitted, raised, mark };
  return {
    admitted,
    raised,
    mark: { ...mark, readers: token, readersFrom: from, authority, lock },
  };
}

/** The highest order under a token. */
function highestOrder({ token, order = 0, readers, readersFrom = 0 }: Mark, of: Token): number {
  return Math.max(of === token ? order : 0, of === readers ? readersFrom : 0);
}

/**
 * The mark after a write was undone. `unused` is the mark from before the write. Newer readers in `present` are kept.
 */
export function undoneMark(unused: Mark, present: Mark): Mark {
  const { readers = NO_MARK, readersFrom } = present;
  const highest = highestToken(unused);
  const isNewer =
    readers > highest ||
    (readers === highest && (readersFrom ?? 0) > highestOrder(unused, highest));
  return isNewer ? { ...unused, readers, readersFrom } : unused;
}

/** Whether a later holder of the same grant has acted. */
function hasPassedOn({ token, order }: VerifiedGrant, mark: Mark): boolean {
  return (orderOfHolder(order) ?? 0) < (orderOfHolder(highestOrder(mark, token)) ?? 0);
}

/** The lowest token that may still write. */
export function highestToken({ token, readers = token }: Mark): Token {
  return readers > token ? readers : token;
}

/** Whether the same grant has already been used for an operation with a higher order. */
export function isOutOfOrder(grant: VerifiedGrant, mark: Mark): boolean {
  const { token, order } = grant;
  return isOutdated(order, highestOrder(mark, token)) || hasPassedOn(grant, mark);
}

/** Only tokens of the same lock and authority can be compared. Errors: `wrong-lock`. */
export function ensureComparable(
  mark: Pick<Mark, 'authority' | 'lock'>,
  { authority, lock, resource, permitOf = resource }: VerifiedGrant,
): void {
  if (lock && mark.lock && lock !== mark.lock) {
    throw new HoldfastError(
      'wrong-lock',
      `${permitOf} is protected by the ${quoted(mark.lock)}, and this guard was opened for the ${quoted(lock)}: open all guards of it with the same lock`,
    );
  }
  if (!authority || !mark.authority || authority === mark.authority) return;
  throw new HoldfastError('wrong-lock', otherAuthority(authority, mark.authority));
}

function otherAuthority(granted: string, known: string): string {
  return (
    `the grant is of the authority ${granted}, and ${known} was here before: their tokens cannot be compared. ` +
    'Does this process use another directory or URL for its locks than the others? ' +
    `Has a client invented the name ${known}? Then remove the mark (docs/guards, "Invented numbers"). ` +
    'To move to another store, copy the old one: holdfast copy OLD NEW. ' +
    `Only if the store of ${known} is lost for good, let the new one take its place: holdfast adopt STORE ${known}`
  );
}

function quoted(lock: string): string {
  const [kind = ''] = lock.split(' ', 1);
  return `${kind} "${lock.slice(kind.length + 1)}"`;
}

/** The mark as JSON. */
export function encodeMark({ token, readers, ...more }: Mark): object {
  const newer = readers === undefined ? {} : { readers: formatToken(readers) };
  return { token: formatToken(token), ...newer, ...more };
}

export function decodeMark(stored: unknown): Mark | undefined {
  if (stored === undefined) return undefined;
  const { token, readers, readersFrom, holder, atMs, order, authority, lock } = stored as Record<
    string,
    unknown
  >;
  return {
    // A reader may come before the first writer.
    token: token === '0' ? NO_MARK : parseToken(token),
    ...(readers === undefined ? {} : { readers: parseToken(readers) }),
    ...(typeof readersFrom === 'number' ? { readersFrom } : {}),
    ...(typeof holder === 'string' ? { holder } : {}),
    ...(typeof atMs === 'number' ? { atMs } : {}),
    ...(typeof order === 'number' ? { order } : {}),
    ...(typeof authority === 'string' ? { authority } : {}),
    ...(typeof lock === 'string' ? { lock } : {}),
  };
}
