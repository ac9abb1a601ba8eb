/**
 * Encodes and verifies signed tokens. The server signs a fencing token so that guards can reject
 * forged ones. Without a signature, a client could send 2^53-1 once and permanently lock out every
 * real holder. The format is:
 *
 *   hf1.KEY-ID.CLAIMS.SIGNATURE
 *
 * The claims are JSON, and both the claims and the signature are base64url-encoded. The Ed25519
 * signature covers everything before the last dot. Guards verify it with public keys, so they don't
 * need a connection to the server.
 */
import { fromBase64url, toBase64url } from '../base/base64url.ts';
import { type Bytes, text, utf8 } from '../base/bytes.ts';
import { HoldfastError, invalidArgument, type SignedTokenFault } from './errors.ts';
import { parseToken, type Token } from './token.ts';

const VERSION = 'hf1';
const KEY_ID = /^[A-Za-z0-9_-]{1,64}$/;
/** Longer strings are rejected, because a signed token has to fit in an HTTP header. */
const SIGNED_TOKEN_LENGTH_MAX = 4_096;
const CLAIM_LENGTH_MAX = 512;

/** The maximum length of a resource name, or of a lock name including its namespace. */
export const NAME_LENGTH_MAX = 512;

/**
 * The maximum lifetime of a signed token. If a guard sees a longer one, its clock disagrees with
 * the server's.
 */
export const SIGNED_TOKEN_LIFE_MS_MAX = 600_000;
/**
 * The maximum lifetime that a verifier accepts, allowing for a clock that's slightly behind the
 * signer's.
 */
export const ACCEPTED_LIFE_MS_MAX: number = SIGNED_TOKEN_LIFE_MS_MAX + 60_000;

export interface SignedTokenClaims {
  readonly token: Token;
  /** An empty string if there's no tenant. */
  readonly tenant: string;
  readonly resource: string;
  readonly holder: string;
  /** Tokens signed by earlier versions don't include the backend ID. */
  readonly backendId?: string | undefined;
  /**
   * The expiration time, on the server's wall clock. The signed token stays valid until then, even
   * if the lock is gone.
   */
  readonly expiresAtMs: number;
}

/** A fencing token signed by the server. Pass it to a guard as is. */
export interface SignedToken {
  /** @beta */
  readonly token: Token;
  /** @beta */
  readonly signed: string;
  /** The resource name that the token was signed for. @beta */
  readonly resource: string;
  /** @beta */
  readonly tenant: string;
  /** @beta */
  readonly holder: string;
  /** How long the signed token is valid, measured from when it was requested. @beta */
  readonly validMs: number;
}

export interface SignedTokenExpectation {
  /** If omitted, any resource is accepted, and the caller must check the claims itself. */
  readonly resource?: string | undefined;
  /** If omitted, any tenant is accepted. An empty string requires a token without a tenant. */
  readonly tenant?: string | undefined;
  /** The plain token that was sent along with the signed one. The two must match. */
  readonly token?: Token | undefined;
  /** The allowed clock skew between the guard and the server. @default 0 */
  readonly skewMs?: number | undefined;
  /** The maximum remaining lifetime to accept. @default no limit */
  readonly lifeMsMax?: number | undefined;
}

/** Returns false if the signature is wrong, and `undefined` if the key is unknown. */
export type VerifySignature = (
  keyId: string,
  signed: Bytes,
  signature: Bytes,
) => boolean | undefined;

export function isKeyId(id: unknown): id is string {
  return typeof id === 'string' && KEY_ID.test(id);
}

export function isSignedToken(text: string): boolean {
  return text.startsWith(`${VERSION}.`);
}

/** Reads the key ID from a signed token without verifying anything. */
export function keyIdOf(signedToken: string): string | undefined {
  const [version, id] =
    signedToken.length <= SIGNED_TOKEN_LENGTH_MAX ? signedToken.split('.', 2) : [];
  return version === VERSION && isKeyId(id) ? id : undefined;
}

/**
 * Reads the fencing token from a signed token without verifying it. Throws `token-unsigned` if it's
 * malformed.
 */
export function tokenInSignedToken(signedToken: string): Token {
  return readClaims(splitSignedToken(signedToken).body).token;
}

/** Encodes and signs the claims. Throws `invalid-argument` if a guard would reject them. */
export function writeSignedToken(
  claims: SignedTokenClaims,
  keyId: string,
  sign: (signed: Bytes) => Bytes,
): string {
  checkClaims(claims);
  const body = JSON.stringify({
    t: parseToken(claims.token),
    n: claims.tenant,
    r: claims.resource,
    h: claims.holder,
    a: claims.backendId,
    e: claims.expiresAtMs,
  });
  const signed = `${VERSION}.${keyId}.${toBase64url(utf8(body))}`;
  const signedToken = `${signed}.${toBase64url(sign(utf8(signed)))}`;
  if (signedToken.length <= SIGNED_TOKEN_LENGTH_MAX) return signedToken;
  throw invalidArgument(
    'The names in these claims are too long for a signed token. Use shorter names.',
  );
}

function checkClaims({
  tenant,
  resource,
  holder,
  backendId = '',
  expiresAtMs,
}: SignedTokenClaims): void {
  for (const name of [tenant, resource, holder, backendId]) {
    if (name.length > CLAIM_LENGTH_MAX) {
      const message = `Names in a signed token can have at most ${CLAIM_LENGTH_MAX} characters.`;
      throw invalidArgument(message);
    }
  }
  if (resource === '') throw invalidArgument('A signed token needs a resource name.');
  if (Number.isSafeInteger(expiresAtMs)) return;
  throw invalidArgument(
    `The expiration time must be a whole number of milliseconds, but got ${expiresAtMs}.`,
  );
}

/**
 * Verifies a signed token and returns its claims. Throws `token-unsigned` if it's invalid, with the
 * reason in `details.signedToken`.
 */
export function readSignedToken(
  signedToken: string,
  expected: SignedTokenExpectation,
  { wallMs, verify }: { readonly wallMs: number; readonly verify: VerifySignature },
): SignedTokenClaims {
  const { keyId, signed, signature, body } = splitSignedToken(signedToken);
  const holds = verify(keyId, signed, signature);
  if (holds === undefined) {
    throw signedTokenError(
      'unknown-key',
      `it was signed with the unknown key ${JSON.stringify(keyId)}`,
    );
  }
  if (!holds) throw signedTokenError('forged', 'its signature is invalid');
  const claims = readClaims(body);
  checkNames(claims, expected);
  checkTime(claims.expiresAtMs, expected, wallMs);
  return claims;
}

interface Parts {
  readonly keyId: string;
  readonly signed: Bytes;
  readonly signature: Bytes;
  readonly body: Bytes;
}

function splitSignedToken(signedToken: string): Parts {
  const parts = signedToken.length <= SIGNED_TOKEN_LENGTH_MAX ? signedToken.split('.') : [];
  const [version, keyId = '', claims = '', tail = ''] = parts;
  if (parts.length !== 4 || version !== VERSION) {
    throw signedTokenError('malformed', 'it has the wrong format');
  }
  const body = fromBase64url(claims);
  const signature = fromBase64url(tail);
  if (!isKeyId(keyId) || !body?.length || !signature?.length) {
    throw signedTokenError('malformed', 'it is damaged');
  }
  return { keyId, signature, body, signed: utf8(`${version}.${keyId}.${claims}`) };
}

function readClaims(body: Bytes): SignedTokenClaims {
  try {
    const { t, n, r, h, a, e } = JSON.parse(text(body)) as Record<string, unknown>;
    if (typeof n === 'string' && typeof r === 'string' && typeof h === 'string') {
      if (typeof t === 'number' && Number.isSafeInteger(e)) {
        const token = parseToken(t);
        const backendId = typeof a === 'string' ? a : undefined;
        return { token, tenant: n, resource: r, holder: h, backendId, expiresAtMs: e as number };
      }
    }
  } catch {
    // Reported below.
  }
  throw signedTokenError('malformed', "its claims can't be parsed");
}

function checkNames(
  claims: SignedTokenClaims,
  { resource, tenant, token }: SignedTokenExpectation,
): void {
  if (resource !== undefined && claims.resource !== resource) {
    const whose = JSON.stringify(claims.resource);
    throw signedTokenError(
      'other-resource',
      `it is for ${whose}, not for ${JSON.stringify(resource)}`,
    );
  }
  if (tenant !== undefined && claims.tenant !== tenant) {
    const whose =
      claims.tenant === '' ? 'without a tenant' : `for tenant ${JSON.stringify(claims.tenant)}`;
    throw signedTokenError('other-tenant', `it was issued ${whose}`);
  }
  if (token !== undefined && claims.token !== token) {
    throw signedTokenError('other-token', `it is for token ${claims.token}, not ${token}`);
  }
}

function checkTime(
  expiresAtMs: number,
  { skewMs = 0, lifeMsMax = Number.POSITIVE_INFINITY }: SignedTokenExpectation,
  wallMs: number,
): void {
  const leftMs = expiresAtMs - wallMs;
  // The comparisons are negated so that `NaN` is rejected.
  if (!(leftMs + skewMs > 0)) {
    throw signedTokenError(
      'expired',
      `it expired ${-leftMs} ms ago, according to this machine's clock`,
    );
  }
  if (!(leftMs <= lifeMsMax + skewMs)) {
    throw signedTokenError(
      'from-the-future',
      `it is valid for another ${leftMs} ms, which exceeds the maximum lifetime. Check this machine's clock`,
    );
  }
}

function signedTokenError(signedToken: SignedTokenFault, why: string): HoldfastError {
  return new HoldfastError('token-unsigned', `The signed token was rejected because ${why}.`, {
    signedToken,
  });
}
