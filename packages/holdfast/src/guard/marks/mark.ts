/**
 * Implements the fencing rule: compare the token with the high-water mark, and if they're equal,
 * compare the sessions. The Lua and SQL versions are tested against the same cases
 * (`test/support/rule-cases.ts`).
 */
import { HoldfastError } from '../../model/errors.ts';
import { parseToken, type Token } from '../../model/token.ts';
import { NO_MARK, rejectionText, type TokenRule } from '../fence.ts';
import { ensureCanWrite, rejectGrant, type VerifiedGrant } from '../grants/verified-grant.ts';
import type { UsedNumbers } from './used-numbers.ts';

/**
 * The high-water mark that a guard stores for one resource. For example, after token 33 writes and
 * token 34 fences, the mark is `{ token: 33, readers: 34 }`. Token 33 can then still read, but it
 * can't write.
 */
export interface Mark {
  /** The token of the newest holder that has written. */
  readonly token: Token;
  /**
   * The token of the newest holder that has only read or fenced. Set only if it's above `token`.
   */
  readonly readers?: Token | undefined;
  /** The newest holder's session. */
  readonly session?: string | undefined;
  /** The sequence numbers of the newest holder's signed requests, kept to prevent replays. */
  readonly used?: UsedNumbers | undefined;
  /**
   * The lock that protects the resource. It's stored to detect two guards that are configured with
   * different locks, which would let two holders in at once.
   */
  readonly lock?: string | undefined;
  /** The newest holder's name. `atMs` is when that holder last stored the mark. */
  readonly holder?: string | undefined;
  readonly atMs?: number | undefined;
  /**
   * True if the resource has no stored mark and this is the floor instead. The floor's `token` is
   * the highest token among all pruned marks. This field is never stored.
   */
  readonly isFloor?: boolean | undefined;
}

export interface MarkVerdict {
  readonly accepted: boolean;
  readonly mark: Mark;
}

export interface Comparison extends MarkVerdict {
  /**
   * True if the mark changed, in which case it must be stored before the operation takes effect.
   */
  readonly raised: boolean;
}

/**
 * What a holder is about to do: write under one of the token rules, read, or fence. Fencing stops
 * older holders from writing, but doesn't use up a single-use token.
 */
export type Access = TokenRule | 'read' | 'fence';

/** Returns the access to fence with. Readers use `read` so that they don't fence each other off. */
export function fenceAccess({ isReader }: VerifiedGrant): Access {
  return isReader ? 'read' : 'fence';
}

/**
 * Compares a grant with the stored mark. The caller must store the result in the same atomic step.
 * Can throw `lock-lost` or `wrong-lock`.
 */
export function compareWithMark(
  stored: Mark | undefined,
  grant: VerifiedGrant,
  access: Access,
  atMs: number,
): Comparison {
  const mark = stored ?? { token: NO_MARK };
  ensureComparable(mark, grant);
  // Check the mark before `ensureHeld`, because `stale-token` names the newer holder and
  // `lock-lost` doesn't.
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
  // If `mark` is the floor, its token becomes the new mark's write token. That way, readers older
  // than a pruned writer are still rejected.
  const places = isWrite ? { token } : { token: mark.token, readers: token };
  return { accepted: true, raised: true, mark: { ...places, session, lock, holder, atMs } };
}

function isRejected(mark: Mark, grant: VerifiedGrant, access: Access): boolean {
  if (mark.isFloor) return grant.token <= mark.token;
  const newest = highestToken(mark);
  // Readers never fence each other off. They do fence off older writers, so that data can't change
  // after a newer holder has read it.
  if (access === 'read' && newest > mark.token) return grant.token < mark.token;
  const isUsed = access === 'single-use' && grant.token <= mark.token;
  return grant.token < newest || isRival(grant, mark) || isUsed;
}

/** Whether another session has used the same token, which can happen after a split brain. */
function isRival(grant: VerifiedGrant, mark: Mark): boolean {
  if (!grant.session || !mark.session || grant.session === mark.session) return false;
  return grant.token === highestToken(mark);
}

/**
 * Returns the mark to store after a write is rolled back: the mark from before the write
 * (`unused`), plus any reader that has arrived since.
 */
export function undoneMark(unused: Mark, present: Mark): Mark {
  const hasNewerReader = highestToken(unused) < highestToken(present);
  return hasNewerReader ? { ...present, token: unused.token } : unused;
}

/** Returns the highest token in the mark, which is also the lowest token that can still write. */
export function highestToken({ token, readers = token }: Mark): Token {
  return Math.max(token, readers);
}

/**
 * Builds the error for a rejected grant: `stale-token`, or `token-too-old` if `mark` is the floor.
 */
export function rejectionBy(mark: Mark, grant: VerifiedGrant): HoldfastError {
  const details = { token: grant.token, mark: highestToken(mark), holder: mark.holder };
  if (!mark.isFloor) return new HoldfastError('stale-token', staleText(mark, grant), details);
  const text = `Fencing token ${grant.token} is too old to check, because this guard has pruned high-water marks up to token ${mark.token} (see \`markRetention\`). Acquire the lock again before retrying.`;
  return new HoldfastError('token-too-old', text, details);
}

function staleText(mark: Mark, grant: VerifiedGrant): string {
  const { token } = grant;
  const at = mark.atMs === undefined ? '' : `at ${new Date(mark.atMs).toISOString()}`;
  const known = [mark.holder, at].filter(Boolean).join(' ');
  const origin = known && ` (${known})`;
  return isRival(grant, mark)
    ? `Stale fencing token ${token}: another session has used the same token${origin}. Acquire the lock again before retrying.`
    : rejectionText(token, highestToken(mark), origin);
}

/**
 * Checks that the grant's token can be compared with the stored one. Throws `wrong-lock` if it's
 * for a different lock, and `backend-mismatch` if it's from a different backend.
 */
export function ensureComparable(
  known: { readonly backendId?: string | undefined; readonly lock?: string | undefined },
  grant: VerifiedGrant,
): void {
  const { backendId, lock, resource, permitOf = resource } = grant;
  if (lock && known.lock && lock !== known.lock) {
    const text = `${permitOf} is protected by the ${quoted(known.lock)}, but this guard was opened for the ${quoted(lock)}. Use the same lock in every guard for this resource.`;
    rejectGrant(grant, new HoldfastError('wrong-lock', text));
  }
  if (!backendId || !known.backendId || backendId === known.backendId) return;
  const text = `This fencing token is from a different lock backend (${backendId}) than the one this resource uses (${known.backendId}). Use the same backend in every process. ${MISMATCH_HELP}`;
  rejectGrant(grant, new HoldfastError('backend-mismatch', text));
}

/** Ends each `backend-mismatch` message, so that the message itself only needs the likeliest fix. */
export const MISMATCH_HELP =
  'If you switched or lost a backend, see docs/production/troubleshooting.md#backend-mismatch.';

function quoted(lock: string): string {
  const [kind = ''] = lock.split(' ', 1);
  return `${kind} "${lock.slice(kind.length + 1)}"`;
}

export function decodeMark(stored: unknown): Mark | undefined {
  if (stored === undefined) return undefined;
  const { token, readers, holder, atMs, session, lock, used } = stored as Record<string, unknown>;
  return {
    // The token is `NO_MARK` if a reader arrived before the first writer.
    token: token === NO_MARK ? NO_MARK : parseToken(token),
    ...(readers === undefined ? {} : { readers: parseToken(readers) }),
    ...(typeof holder === 'string' ? { holder } : {}),
    ...(typeof atMs === 'number' ? { atMs } : {}),
    ...(typeof session === 'string' ? { session } : {}),
    ...(typeof lock === 'string' ? { lock } : {}),
    ...(used ? { used: used as UsedNumbers } : {}),
  };
}
