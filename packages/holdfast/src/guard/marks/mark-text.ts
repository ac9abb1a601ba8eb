/** Marks as text, for resources and databases that store a mark without knowing the rule. */
import { createHash } from 'node:crypto';
import { HoldfastError } from '../../model/errors.ts';
import type { GrantVerifier } from '../grants/grant-verifier.ts';
import type { VerifiedGrant } from '../grants/verified-grant.ts';
import { type Access, compareWithMark, decodeMark, ensureComparable, type Mark } from './mark.ts';

export interface TextMark extends Mark {
  /** The backend ID of the token, so that no token of another backend is compared with it. */
  readonly backendId?: string | undefined;
}

/** The key is a hash, because stores limit the length of keys, and some ignore case and accents. */
export function markKey({ resource }: VerifiedGrant): string {
  return createHash('sha256').update(resource).digest('hex');
}

/** Errors: `corrupt`. */
export function parseMark(text: string | null | undefined): TextMark | undefined {
  if (text === undefined || text === null) return undefined;
  try {
    const stored = JSON.parse(text);
    return { ...decodeMark(stored)!, backendId: stored.backendId };
  } catch (cause) {
    const problem = `${JSON.stringify(String(text).slice(0, 100))} is no mark: the resource must return the whole text that it has stored, or undefined`;
    throw new HoldfastError('corrupt', problem, { cause });
  }
}

interface Use {
  readonly verifier: GrantVerifier;
  readonly access: Access;
  readonly atMs?: number;
  /** A mark of this age is stored again, so that it is not forgotten while it is in use. */
  readonly refreshMs?: number | undefined;
}

/** Returns the text to store, or undefined if the mark stays. Errors: `stale-token`, `token-too-old`, `wrong-lock`, `lock-lost`. */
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
