/** Parses the different forms of grant that a caller can pass to a guard. */
import type { Certification } from '../../model/certification.ts';
import { HoldfastError } from '../../model/errors.ts';
import {
  type GrantData,
  type GrantLike,
  parseGrant,
  type ValidatedGrant,
  validateGrant,
} from '../../model/grant.ts';
import type { VerifiedGrant } from './verified-grant.ts';

/**
 * Anything that a guard accepts as a grant: a grant object, a scheduled run, `{ lock, token }`, or
 * the string form of any of these. You can pass an HTTP header value directly, because a missing or
 * duplicated header is rejected.
 */
export type PresentedGrant =
  GrantLike | GrantCarrier | string | readonly string[] | null | undefined;

/** A scheduled run, or another object that contains a grant. */
export interface GrantCarrier {
  readonly grant: GrantLike | string;
  /** Overrides the holder's name in messages. */
  readonly holder?: string | undefined;
}

/** What a guard needs from a grant that this process holds. */
interface LiveGrant {
  readonly certification?: Certification | undefined;
  toJSON?(): GrantData;
  ensureHeld(): void;
  onEnd?(listener: () => void): () => void;
}

export interface ParsedGrant
  extends ValidatedGrant,
    Pick<VerifiedGrant, 'certifiedBy' | 'useNumber'> {
  /**
   * The grant object, if this process holds it. Missing if the grant arrived as a string or plain
   * data.
   */
  readonly live?: LiveGrant;
}

/** Throws `invalid-token` if the value isn't a grant. */
export function parsePresented(presented: PresentedGrant): ParsedGrant {
  const outer = unwrap(onlyValue(presented));
  // Carriers can be nested. A server wraps the string it received, and that string can be a
  // scheduled run with a grant inside.
  const inner = unwrap(outer.grant);
  const grant = unwrap(inner.grant).grant as GrantLike;
  const { holder = inner.holder } = outer;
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
  throw new HoldfastError('invalid-token', `Expected one grant, but got ${presented.length}.`);
}

/** Normalizes a value to a `GrantCarrier`, parsing it first if it's a string. */
function unwrap(value: unknown): GrantCarrier {
  const parsed = typeof value === 'string' ? parseGrant(value) : value;
  const isCarrier = typeof parsed === 'object' && parsed !== null && 'grant' in parsed;
  return (isCarrier ? parsed : { grant: parsed }) as GrantCarrier;
}

/**
 * Converts a string that a client sent. Clients in other languages may only have the token, so a
 * bare number is treated as a token for the `needed` lock.
 */
export function presentedFromText(
  text: string,
  needed: Pick<GrantData, 'lock' | 'kind'>,
  holder?: string,
): PresentedGrant {
  return /^\d+$/.test(text) ? { ...needed, token: text, holder } : { grant: text, holder };
}
