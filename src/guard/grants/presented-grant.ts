/** The forms in which a caller can present a grant to a guard. */
import { HoldfastError } from '../../model/errors.ts';
import {
  type GrantData,
  type GrantLike,
  type HeldGrant,
  parseGrant,
  type ValidatedGrant,
  validateGrant,
} from '../../model/grant.ts';
import { isSealed } from '../../model/seal.ts';

/**
 * A grant, its text (`String(grant)` or `JSON.stringify(grant)`), a sealed token, or `{ lock, token }`.
 * With options: `{ grant, holder: 'ann' }`.
 */
export type PresentedGrant = GrantLike | string | GrantWithOptions;

export interface GrantWithOptions {
  /** The last form, an object with a `grant`, accepts the tick of a schedule. */
  readonly grant: GrantLike | string | { readonly grant: GrantLike };
  /** For messages. */
  readonly holder?: string | undefined;
  /** The caller has just confirmed at the authority that it holds this grant. */
  readonly fresh?: boolean | undefined;
}

const OPTIONS = ['holder', 'fresh'];

export interface ParsedGrant extends ValidatedGrant {
  /** `true` if this process says so. `claimed` if only the presented text says so, which any client can write. */
  readonly fresh: unknown;
}

/** Errors: `token-invalid`. */
export function parsePresented(presented: PresentedGrant): ParsedGrant {
  const added = withOptions(presented);
  // The text that a client has sent may have options, too. A guard adds the holder to it.
  const own = withOptions(added.grant);
  // The inner value may be a tick, which contains the real grant.
  const { grant } = withOptions(own.grant);
  const { holder = own.holder, fresh = own.fresh } = added;
  if (typeof grant !== 'string') {
    const read = validateGrant(grant as GrantLike, { holder });
    return Object.assign(read, { fresh: fresh ?? (grant as HeldGrant).fresh });
  }
  // A sealed token. Its content counts only after the signature is verified. The options are validated now, with a
  // dummy grant.
  const checked = validateGrant({ lock: '-', token: 1 }, { holder });
  return { ...checked, locks: undefined, token: undefined, seal: grant, fresh };
}

function withOptions(presented: PresentedGrant): GrantWithOptions {
  const parsed = parseText(presented);
  const hasOptions = typeof parsed === 'object' && parsed !== null && 'grant' in parsed;
  if (!hasOptions) return { grant: parsed };
  // A tick has a token and other fields beside its grant.
  if (!('token' in parsed)) checkNames(parsed);
  return parsed;
}

/** Errors: `token-invalid`. */
function checkNames(options: GrantWithOptions): void {
  const unknown = Object.keys(options).find((name) => name !== 'grant' && !OPTIONS.includes(name));
  if (unknown === undefined) return;
  const text = `a grant has no option ${JSON.stringify(unknown.slice(0, 40))}; the options are: ${OPTIONS.join(', ')}`;
  throw new HoldfastError('token-invalid', text);
}

/** Sealed tokens remain text. */
function parseText(presented: PresentedGrant): PresentedGrant {
  const isOtherText = typeof presented === 'string' && !isSealed(presented);
  return isOtherText ? (parseGrant(presented, markClaim) as GrantLike) : presented;
}

function markClaim(name: string, value: unknown): unknown {
  return name === 'fresh' && value === true ? 'claimed' : value;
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
