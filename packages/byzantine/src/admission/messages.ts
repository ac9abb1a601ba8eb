/**
 * The lease and release requests that holders send to witnesses. Claims are base64url-encoded JSON,
 * and each signature covers all the lines before it.
 *
 *   holdfast-lease/v1                        holdfast-release/v1
 *   CLAIMS                                   the four lines of the grant's last request
 *   the certificate (renewals only)          a signature from the grant's key
 *   a signature from the holder's key
 */
import { createPublicKey, type KeyObject, sign, verify } from 'node:crypto';
import { HoldfastError } from 'holdfast';
import { invalidArgument } from 'holdfast/backend';
import { EMPTY, type LeaseClaims, NAME_LENGTH_MAX, parseObject, utf8 } from 'holdfast/internal';
import { fromBase64url } from '../base64.ts';
import { findHolder, type Policy } from '../policy.ts';

const LEASE = 'holdfast-lease/v1';
const RELEASE = 'holdfast-release/v1';

export interface LeaseRequest {
  readonly claims: LeaseClaims;
  /**
   * The current certificate if this is a renewal, or an empty string in a grant's first request.
   */
  readonly certificate: string;
}

export function writeClaims({ group, lock, token, key, holder, expiresAtMs }: LeaseClaims): string {
  return Buffer.from(JSON.stringify({ group, lock, token, key, holder, expiresAtMs })).toString(
    'base64url',
  );
}

/** Decodes claims. Returns `undefined` for any string that `writeClaims` couldn't have produced. */
export function parseClaims(text: string): LeaseClaims | undefined {
  const claims = {
    ...parseObject(Buffer.from(text, 'base64url').toString()),
  } as unknown as LeaseClaims;
  const { group, lock, token, key, holder, expiresAtMs } = claims;
  const isValid =
    [group, lock, key, holder].every(
      (one) => typeof one === 'string' && one !== '' && one.isWellFormed(),
    ) &&
    [token, expiresAtMs].every((one) => Number.isSafeInteger(one) && one > 0) &&
    lock.length <= NAME_LENGTH_MAX &&
    fromBase64url(key)?.length === 32;
  return isValid && writeClaims(claims) === text ? claims : undefined;
}

export function grantKeyOf({ key }: LeaseClaims): KeyObject {
  return createPublicKey({ key: { kty: 'OKP', crv: 'Ed25519', x: key }, format: 'jwk' });
}

export function writeRequest(
  { claims, certificate }: LeaseRequest,
  holderSecret: KeyObject,
): string {
  return withSignature(`${LEASE}\n${writeClaims(claims)}\n${certificate}`, holderSecret);
}

/**
 * Parses a lease request and verifies the holder's signature. Throws `invalid-argument`,
 * `permission-denied`, or `invalid-proof`.
 */
export function readRequest(text: string, policy: Policy): LeaseRequest {
  const [version, encoded = '', certificate = '', ...rest] = text.split('\n');
  const claims = version === LEASE && rest.length === 1 && parseClaims(encoded);
  if (!claims) throw invalidArgument('This is not a signed lease request.');
  checkSignature(text, findHolder(policy, claims).key, 'holder');
  return { claims, certificate };
}

export function writeRelease(request: string, grantSecret: KeyObject): string {
  return withSignature(`${RELEASE}\n${request}`, grantSecret);
}

/** Parses and verifies a release. Throws the same errors as `readRequest`. */
export function readRelease(text: string, policy: Policy): LeaseClaims {
  const [version, ...lines] = text.split('\n');
  if (version !== RELEASE) throw invalidArgument('This is not a signed release.');
  const { claims } = readRequest(lines.slice(0, -1).join('\n'), policy);
  checkSignature(text, grantKeyOf(claims), 'grant');
  return claims;
}

function withSignature(text: string, secret: KeyObject): string {
  return `${text}\n${sign(null, utf8(text), secret).toString('base64url')}`;
}

function checkSignature(text: string, key: KeyObject, whose: string): void {
  const end = text.lastIndexOf('\n');
  if (verify(null, utf8(text.slice(0, end)), key, fromBase64url(text.slice(end + 1)) ?? EMPTY))
    return;
  throw new HoldfastError('invalid-proof', `The request wasn't signed with the ${whose}'s key.`);
}
