/**
 * The rule of every guard: compare the token with the mark, and for equal ones the session. The Lua and SQL
 * versions run the same cases (`test/support/rule-cases.ts`).
 */
import { HoldfastError } from '../../model/errors.ts';
import { parseToken, type Token } from '../../model/token.ts';
import { NO_MARK, rejectionText, type TokenRule } from '../fence.ts';
import { ensureCanWrite, rejectGrant, type VerifiedGrant } from '../grants/verified-grant.ts';
import type { UsedNumbers } from './used-numbers.ts';

/**
 * The state that a guard stores for one resource. For example, after token 33 has written and token 34 has fenced, the
 * mark is `{ token: 33, readers: 34 }`. Token 33 may then still read, but no longer write.
 */
export interface Mark {
  /** The token of the newest holder that has written. */
  readonly token: Token;
  /** The token of the newest holder that has only read or fenced, if it is newer than the writer. */
  readonly readers?: Token | undefined;
  /** The session of the newest holder. */
  readonly session?: string | undefined;
  /** The numbers of the signed requests that the newest holder has used, so that none can be replayed. */
  readonly used?: UsedNumbers | undefined;
  /**
   * The lock that protects the resource. It is stored, because two guards with different locks would each admit a
   * holder.
   */
  readonly lock?: string | undefined;
  /** The name of the newest holder, and the time at which it last stored the mark. */
  readonly holder?: string | undefined;
  readonly atMs?: number | undefined;
  /**
   * Whether this is the floor, which stands in for a missing mark. Its `token` is the highest of all forgotten marks.
   * This field is never stored.
   */
  readonly isFloor?: boolean | undefined;
}

export interface MarkVerdict {
  readonly accepted: boolean;
  readonly mark: Mark;
}

export interface Comparison extends MarkVerdict {
  /** The mark has changed, and must be stored before the effect. */
  readonly raised: boolean;
}

/**
 * The action that a holder is about to take: a write under one of the rules, a read, or a fence. A fence keeps older
 * holders from writing, and leaves a single-use token unused.
 */
export type Access = TokenRule | 'read' | 'fence';

/** The access with which a holder fences. */
export function fenceAccess({ isReader }: VerifiedGrant): Access {
  return isReader ? 'read' : 'fence';
}

/**
 * Compares a grant with the stored mark. The caller must store the result in the same atomic step. Errors: `lock-lost`,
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
  // The mark is checked before `ensureHeld`, because `stale-token` names the newer holder, and `lock-lost` does not.
  const isWritingReader = grant.isReader && access !== 'read';
  if (!isWritingReader && isRejected(mark, grant, access))
    return { accepted: false, raised: false, mark };
  if (access === 'read') grant.ensureHeld?.();
  else ensureCanWrite(grant);
  const isWrite = access !== 'read' && access !== 'fence';
  const { token, holder, lock = mark.lock } = grant;
  const isNewest = token > highestToken(mark);
  if (!(isWrite ? token > mark.token : isNewest)) return { accepted: true, raised: false, mark };
  const session = grant.session ?? (isNewest ? undefined : mark.session);
  // A floor becomes the writer of the new mark, so that the readers before a forgotten writer stay refused.
  const places = isWrite ? { token } : { token: mark.token, readers: token };
  return { accepted: true, raised: true, mark: { ...places, session, lock, holder, atMs } };
}

function isRejected(mark: Mark, grant: VerifiedGrant, access: Access): boolean {
  if (mark.isFloor) return grant.token <= mark.token;
  const newest = highestToken(mark);
  // Readers never refuse each other. A writer must pass them, so that data does not change after a newer holder has read it.
  if (access === 'read' && newest > mark.token) return grant.token < mark.token;
  const isUsed = access === 'single-use' && grant.token <= mark.token;
  return grant.token < newest || isRival(grant, mark) || isUsed;
}

/** Whether another session has the same token, as after a split brain. */
function isRival(grant: VerifiedGrant, mark: Mark): boolean {
  if (!grant.session || !mark.session || grant.session === mark.session) return false;
  return grant.token === highestToken(mark);
}

/** The mark after a write was undone. `unused` is the mark from before the write. Newer readers are kept. */
export function undoneMark(unused: Mark, present: Mark): Mark {
  const hasNewerReader = highestToken(unused) < highestToken(present);
  return hasNewerReader ? { ...present, token: unused.token } : unused;
}

/** The lowest token that may still write. */
export function highestToken({ token, readers = token }: Mark): Token {
  return Math.max(token, readers);
}

/** The error for a grant that this mark has refused: `stale-token`, or `token-too-old` for a floor. */
export function rejectionBy(mark: Mark, grant: VerifiedGrant): HoldfastError {
  const details = { token: grant.token, mark: highestToken(mark), holder: mark.holder };
  if (!mark.isFloor) return new HoldfastError('stale-token', staleText(mark, grant), details);
  const text = `token ${grant.token} is too old, because the guard has forgotten marks up to ${mark.token} (markRetention): acquire the lock again`;
  return new HoldfastError('token-too-old', text, details);
}

function staleText(mark: Mark, grant: VerifiedGrant): string {
  const { token } = grant;
  const text = isRival(grant, mark)
    ? `stale: another session has used the same token ${token}`
    : rejectionText(token, highestToken(mark));
  const by = mark.holder ? ` by ${mark.holder}` : '';
  const at = mark.atMs === undefined ? '' : ` at ${new Date(mark.atMs).toISOString()}`;
  return by || at ? `${text} (raised${by}${at})` : text;
}

/** Only tokens of the same lock, and of the backend that the guard has pinned, can be compared. Errors: `wrong-lock`, `backend-mismatch`. */
export function ensureComparable(
  known: { readonly backendId?: string | undefined; readonly lock?: string | undefined },
  grant: VerifiedGrant,
): void {
  const { backendId, lock, resource, permitOf = resource } = grant;
  if (lock && known.lock && lock !== known.lock) {
    const text = `${permitOf} is protected by the ${quoted(known.lock)}, and this guard was opened for the ${quoted(lock)}: open all guards of it with the same lock`;
    rejectGrant(grant, new HoldfastError('wrong-lock', text));
  }
  if (!backendId || !known.backendId || backendId === known.backendId) return;
  rejectGrant(grant, otherBackendError(backendId, known.backendId));
}

export function otherBackendError(granted: string, known: string): HoldfastError {
  return new HoldfastError(
    'backend-mismatch',
    `the grant is of the backend ${granted}, and ${known} was here before: their tokens cannot be compared. ` +
      'Does this process use another directory or URL for its locks than the others? Then connect to theirs, and pass that client to the guard as `locks`. In tests, give each backend in memory a fresh resource. ' +
      `Has a client invented the name ${known}? Then remove it (docs/reference/guards.md, "Removing a mark"). ` +
      'To move to another store, copy the old one: holdfast store copy OLD NEW. ' +
      `Only if the store of ${known} is lost for good, let the new one take its place: holdfast store adopt STORE ${known}`,
  );
}

function quoted(lock: string): string {
  const [kind = ''] = lock.split(' ', 1);
  return `${kind} "${lock.slice(kind.length + 1)}"`;
}

export function decodeMark(stored: unknown): Mark | undefined {
  if (stored === undefined) return undefined;
  const { token, readers, holder, atMs, session, lock, used } = stored as Record<string, unknown>;
  return {
    // A reader may come before the first writer.
    token: token === NO_MARK ? NO_MARK : parseToken(token),
    ...(readers === undefined ? {} : { readers: parseToken(readers) }),
    ...(typeof holder === 'string' ? { holder } : {}),
    ...(typeof atMs === 'number' ? { atMs } : {}),
    ...(typeof session === 'string' ? { session } : {}),
    ...(typeof lock === 'string' ? { lock } : {}),
    ...(used ? { used: used as UsedNumbers } : {}),
  };
}
