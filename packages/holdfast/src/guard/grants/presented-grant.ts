/** The forms in which a caller can present a grant to a guard. */
import type { Certification } from '../../model/certification.ts';
import { HoldfastError } from '../../model/errors.ts';
import {
  type GrantData,
  type GrantLike,
  parseGrant,
  type ValidatedGrant,
  validateGrant,
} from '../../model/grant.ts';
import { isSignedToken, type SignedToken } from '../../model/signed-token.ts';
import type { VerifiedGrant } from './verified-grant.ts';

/**
 * A grant, a scheduled run, a signed token, `{ lock, token }`, or the text of one of them. The value of a header can be passed
 * as it is: a missing or repeated header is refused.
 */
export type PresentedGrant =
  | GrantLike
  | GrantCarrier
  | string
  | readonly string[]
  | null
  | undefined;

/** A scheduled run, or another object that contains a grant. */
export interface GrantCarrier {
  readonly grant: GrantLike | string;
  /** Replaces the name of the holder in messages. */
  readonly holder?: string | undefined;
}

/** The members that a guard uses of a grant that this process holds. */
interface LiveGrant {
  readonly certification?: Certification | undefined;
  toJSON?(): GrantData;
  ensureHeld(): void;
  onEnd?(listener: () => void): () => void;
  signedToken?(): Promise<SignedToken>;
}

export interface ParsedGrant
  extends ValidatedGrant,
    Pick<VerifiedGrant, 'certifiedBy' | 'useNumber'> {
  /** The grant itself, if this process holds it. It is absent for a grant that was received as text or data. */
  readonly live?: LiveGrant;
}

/** Errors: `invalid-token`. */
export function parsePresented(presented: PresentedGrant): ParsedGrant {
  const outer = unwrap(onlyValue(presented));
  // Carriers can be nested: a server wraps the text that it has received, and that text may be a scheduled run with a grant
  // inside.
  const inner = unwrap(outer.grant);
  const { grant } = unwrap(inner.grant);
  const { holder = inner.holder } = outer;
  if (typeof grant === 'string') {
    // The content of a signed token counts only after its signature is verified.
    return { locks: undefined, token: undefined, kind: 'lock', signed: grant };
  }
  if (!isLive(grant)) return validateGrant(grant, { holder });
  const data = validateGrant(grant.toJSON?.() ?? grant, { holder });
  return { ...data, ensureHeld: () => grant.ensureHeld(), live: grant };
}

function isLive(grant: unknown): grant is LiveGrant {
  return typeof (grant as Partial<LiveGrant> | undefined)?.ensureHeld === 'function';
}

function onlyValue(presented: PresentedGrant): unknown {
  if (!Array.isArray(presented)) return presented;
  if (presented.length < 2) return presented[0];
  throw new HoldfastError('invalid-token', `expected one grant, got ${presented.length}`);
}

/** Parses text, and returns the value as a carrier of a grant. A signed token remains text. */
function unwrap(value: unknown): GrantCarrier {
  const parsed = typeof value === 'string' && !isSignedToken(value) ? parseGrant(value) : value;
  const isCarrier = typeof parsed === 'object' && parsed !== null && 'grant' in parsed;
  return (isCarrier ? parsed : { grant: parsed }) as GrantCarrier;
}

/**
 * Converts the text that a client has sent. Clients in other languages may have only a number. A bare number is read as
 * a token of the `needed` lock.
 */
export function presentedFromText(
  text: string,
  needed: Pick<GrantData, 'lock' | 'kind'>,
  holder?: string,
): PresentedGrant {
  return /^\d+$/.test(text) ? { ...needed, token: text, holder } : { grant: text, holder };
}
