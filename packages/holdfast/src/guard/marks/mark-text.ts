/**
 * Serializes high-water marks as strings, for resources and databases that store a mark without
 * implementing the fencing rule.
 */
import { createHash } from 'node:crypto';
import { HoldfastError } from '../../model/errors.ts';
import type { GrantVerifier } from '../grants/grant-verifier.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import { type Access, compareWithMark, decodeMark, ensureComparable, type Mark } from './mark.ts';

export interface TextMark extends Mark {
  /**
   * The backend that issued the token, so that it's never compared with another backend's tokens.
   */
  readonly backendId?: string | undefined;
}

/**
 * Returns a mark's storage key. It's a hash because stores limit key length, and some ignore case
 * and accents.
 */
export function markKey({ resource }: VerifiedGrant): string {
  return createHash('sha256').update(resource).digest('hex');
}

/** Throws `corrupt` if the string isn't a serialized mark. */
export function parseMark(text: string | null | undefined): TextMark | undefined {
  if (text === undefined || text === null) return undefined;
  try {
    const stored = JSON.parse(text);
    return { ...decodeMark(stored)!, backendId: stored.backendId };
  } catch (cause) {
    const problem = `${JSON.stringify(String(text).slice(0, 100))} isn't a valid high-water mark. The resource must return the entire string that it stored, or \`undefined\`.`;
    throw new HoldfastError('corrupt', problem, { cause });
  }
}

interface Use {
  readonly verifier: GrantVerifier;
  readonly access: Access;
  readonly atMs?: number;
  /** A mark older than this is stored again, so that it isn't pruned while in use. */
  readonly refreshMs?: number | undefined;
}

/**
 * Returns the string to store, or `undefined` if the mark is unchanged. Can throw `stale-token`,
 * `token-too-old`, `wrong-lock`, `backend-mismatch`, or `lock-lost`.
 */
export function raiseMark(
  stored: TextMark | undefined,
  grant: VerifiedGrant,
  { verifier, access, refreshMs = Infinity, atMs = verifier.clock.wall() }: Use,
): string | undefined {
  ensureComparable(stored ?? {}, grant);
  const { accepted, raised, mark } = compareWithMark(stored, grant, access, atMs);
  if (!accepted) throw verifier.reportRejected(grant, mark);
  if (!raised && atMs - (mark.atMs ?? 0) <= refreshMs) return undefined;
  const backendId = stored?.backendId ?? grant.backendId;
  return JSON.stringify({ name: grant.resource, ...mark, atMs, backendId });
}
