/**
 * Tokens can be signed by their server, so that a guard can reject an invented token. Without a signature,
 * a client could present 2^53-1 once and lock out all real holders for ever.
 *
 *   hf1.KEY-ID.CLAIMS.SIGNATURE
 *
 * The claims are JSON. Claims and signature are encoded in base64url. The Ed25519 signature covers everything
 * before the last dot. A guard verifies it with public keys, without a connection to the server.
 */
import { fromBase64url, toBase64url } from '../base/base64url.ts';
import { type Bytes, text, utf8 } from '../base/bytes.ts';
import { HoldfastError, invalidArgument, type SignedTokenFault } from './errors.ts';
import { parseToken, type Token } from './token.ts';

const VERSION = 'hf1';
const KEY_ID = /^[A-Za-z0-9_-]{1,64}$/;
/** Longer texts are rejected. A signed token must fit into an HTTP header. */
const SIGNED_TOKEN_LENGTH_MAX = 4_096;
const CLAIM_LENGTH_MAX = 512;

/** The longest name of a lock, with its namespace, and of a resource. */
export const NAME_LENGTH_MAX = 512;

/** The longest validity of a signed token. If a guard sees a longer one, its clock differs from the server's. */
export const SIGNED_TOKEN_LIFE_MS_MAX = 600_000;
/** The longest life that a reader accepts. Its clock may be a little behind that of the signer. */
export const ACCEPTED_LIFE_MS_MAX: number = SIGNED_TOKEN_LIFE_MS_MAX + 60_000;

export interface SignedTokenClaims {
  readonly token: Token;
  /** Empty if there is no tenant. */
  readonly tenant: string;
  readonly resource: string;
  readonly holder: string;
  /** The backend ID; absent in signed tokens of earlier versions. */
  readonly backendId?: string | undefined;
  /** On the server's wall clock. A signed token may outlive its grant until this time. */
  readonly expiresAtMs: number;
}

/** A token with its signature. Holders present it to guards as it is. */
export interface SignedToken {
  /** @beta */
  readonly token: Token;
  /** @beta */
  readonly signed: string;
  /** The name under which a guard admits it. @beta */
  readonly resource: string;
  /** @beta */
  readonly tenant: string;
  /** @beta */
  readonly holder: string;
  /** How long the signed token is valid, counted from the request for it. @beta */
  readonly validMs: number;
}

export interface SignedTokenExpectation {
  /** If absent, any resource is accepted, and the caller must check the claims. */
  readonly resource?: string | undefined;
  /** If absent, any tenant is accepted. Empty: the signed token must have no tenant. */
  readonly tenant?: string | undefined;
  /** The token that was presented with the signature. The signed one must be equal. */
  readonly token?: Token | undefined;
  /** The allowed difference between the clocks of guard and server. @default 0 */
  readonly skewMs?: number | undefined;
  /** The longest accepted validity. @default no limit */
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

/** Reads the key id from a signed token without verifying anything. */
export function keyIdOf(signedToken: string): string | undefined {
  const [version, id] =
    signedToken.length <= SIGNED_TOKEN_LENGTH_MAX ? signedToken.split('.', 2) : [];
  return version === VERSION && isKeyId(id) ? id : undefined;
}

/** Reads the token from a signed token without verifying anything. Errors: `token-unsigned`. */
export function tokenInSignedToken(signedToken: string): Token {
  return readClaims(splitSignedToken(signedToken).body).token;
}

/** Errors: `invalid-argument` for claims that a guard would reject. */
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
  throw invalidArgument('the names in these claims are too long for a signed token');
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
      const message = `a name in a signed token may have at most ${CLAIM_LENGTH_MAX} characters`;
      throw invalidArgument(message);
    }
  }
  if (resource === '') throw invalidArgument('a signed token needs a resource');
  if (Number.isSafeInteger(expiresAtMs)) return;
  throw invalidArgument(`${expiresAtMs} is not a time in milliseconds`);
}

/** Verifies a signed token and returns its claims. Errors: `token-unsigned` with the reason. */
export function readSignedToken(
  signedToken: string,
  expected: SignedTokenExpectation,
  { wallMs, verify }: { readonly wallMs: number; readonly verify: VerifySignature },
): SignedTokenClaims {
  const { keyId, signed, signature, body } = splitSignedToken(signedToken);
  const holds = verify(keyId, signed, signature);
  if (holds === undefined) {
    throw signedTokenError('unknown-key', `its key ${JSON.stringify(keyId)} is not known here`);
  }
  if (!holds) throw signedTokenError('forged', 'its signature is wrong');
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
    throw signedTokenError('malformed', 'it is not a signed token');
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
  throw signedTokenError('malformed', 'its claims cannot be read');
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
    const whose = claims.tenant === '' ? 'no tenant' : `tenant ${JSON.stringify(claims.tenant)}`;
    throw signedTokenError('other-tenant', `it is for ${whose}`);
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
  // Written with `!`, so that `NaN` is rejected.
  if (!(leftMs + skewMs > 0)) {
    throw signedTokenError('expired', `it expired ${-leftMs} ms ago by the clock of this machine`);
  }
  if (!(leftMs <= lifeMsMax + skewMs)) {
    throw signedTokenError(
      'from-the-future',
      `it is valid for ${leftMs} ms more, which is longer than any signed token: set the clock of this machine`,
    );
  }
}

function signedTokenError(signedToken: SignedTokenFault, why: string): HoldfastError {
  return new HoldfastError('token-unsigned', `the signed token does not hold: ${why}`, {
    signedToken,
  });
}
