/** The mark of a resource, which is the highest token that it has admitted, and the comparison of a grant with it. */
import { HoldfastError } from '../../model/errors.ts';
import { parseToken, type Token } from '../../model/token.ts';
import { isOlder, NO_MARK, type Position, type TokenRule } from '../fence.ts';
import { ensureCanWrite, type VerifiedGrant } from '../grants/verified-grant.ts';

export interface Mark {
  /** The newest writer. */
  readonly token: Token;
  readonly generation?: number | undefined;
  /** The newest holder that has read, or was only admitted, if it is newer than the writer. */
  readonly readers?: Token | undefined;
  readonly readersGeneration?: number | undefined;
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
 * What the holder is about to do: write, under one of the rules, or read. `admit` keeps older holders from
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
  const { token, generation, holder, authority = mark.authority, lock = mark.lock } = grant;
  if (access === 'read') grant.ensureHeld?.();
  else ensureCanWrite(grant);
  const newest = newestHolder(mark);
  // Readers never refuse each other. A writer must pass them, so that data does not change after a newer holder has read it.
  const isStale = isOlder(grant, access === 'read' ? mark : newest);
  const isUsed = access === 'single-use' && !isOlder(mark, grant);
  if (isStale || isUsed) return { admitted: false, raised: false, mark };
  const isWrite = access !== 'read' && access !== 'admit';
  if (!isOlder(isWrite ? mark : newest, grant)) return { admitted: true, raised: false, mark };
  const next = isWrite
    ? { token, generation, holder, atMs }
    : { ...mark, readers: token, readersGeneration: generation };
  return { admitted: true, raised: true, mark: { ...next, authority, lock } };
}

/** The newest holder that has read or written. */
function newestHolder(mark: Mark): Position {
  const reader = { token: mark.readers ?? NO_MARK, generation: mark.readersGeneration };
  return isOlder(mark, reader) ? reader : mark;
}

/**
 * The mark after a write was undone. `unused` is the mark from before the write. Newer readers in `present` are kept.
 */
export function undoneMark(unused: Mark, present: Mark): Mark {
  const { readers = NO_MARK, readersGeneration } = present;
  const isNewer = isOlder(newestHolder(unused), { token: readers, generation: readersGeneration });
  return isNewer ? { ...unused, readers, readersGeneration } : unused;
}

/** The lowest token that may still write. */
export function highestToken({ token, readers = token }: Mark): Token {
  return Math.max(token, readers);
}

/** Whether a later holder of the same grant has acted. */
export function hasPassedOn(grant: Position, mark: Mark): boolean {
  const newest = newestHolder(mark);
  return grant.token === newest.token && isOlder(grant, newest);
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

export function decodeMark(stored: unknown): Mark | undefined {
  if (stored === undefined) return undefined;
  const { token, readers, readersGeneration, holder, atMs, generation, authority, lock } =
    stored as Record<string, unknown>;
  return {
    // A reader may come before the first writer.
    token: token === NO_MARK ? NO_MARK : parseToken(token),
    ...(readers === undefined ? {} : { readers: parseToken(readers) }),
    ...(typeof readersGeneration === 'number' ? { readersGeneration } : {}),
    ...(typeof holder === 'string' ? { holder } : {}),
    ...(typeof atMs === 'number' ? { atMs } : {}),
    ...(typeof generation === 'number' ? { generation } : {}),
    ...(typeof authority === 'string' ? { authority } : {}),
    ...(typeof lock === 'string' ? { lock } : {}),
  };
}
