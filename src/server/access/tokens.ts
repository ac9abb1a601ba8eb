/** Signed tokens (JWT), which clients get at login and send with each call. */
import { createHmac, type KeyObject, timingSafeEqual } from 'node:crypto';
import { utf8 } from '../../base/bytes.ts';
import type { Clock } from '../../base/clock.ts';

export interface Bearer {
  readonly user: string;
  /** Revision of the users and roles when the token was issued; see `User.tokensSince`. */
  readonly revision: number;
}

export interface AuthTokens {
  issue(bearer: Bearer): string;
  /** Returns undefined for an invalid token, and never throws. */
  check(token: string): Bearer | undefined;
  /** Like `check`, but accepts expired tokens, too. They only prove an earlier login. */
  checkFormer(token: string): Bearer | undefined;
}

export interface TokenOptions {
  readonly secret: KeyObject;
  readonly ttlMs: number;
  readonly clock: Clock;
}

const TOKEN_LENGTH_MAX = 8_192;
const HEAD = base64url({ alg: 'HS256', typ: 'JWT' });

export function signedAuthTokens({ secret, ttlMs, clock }: TokenOptions): AuthTokens {
  const signatureOf = (body: string): string =>
    createHmac('sha256', secret).update(body).digest('base64url');
  const bearerAt = (token: string, nowSeconds: number): Bearer | undefined => {
    const [head, claims = '', signature = '', ...more] =
      token.length <= TOKEN_LENGTH_MAX ? token.split('.') : [];
    if (head !== HEAD || more.length > 0) return undefined;
    // Compare the encoded signatures. Decoding ignores invalid characters, so many strings would pass as one token.
    const [sent, expected] = [signature, signatureOf(`${head}.${claims}`)].map((text) =>
      utf8(text),
    );
    if (sent!.length !== expected!.length || !timingSafeEqual(sent!, expected!)) return undefined;
    return bearerOf(parse(claims), nowSeconds);
  };
  return {
    issue({ user, revision }) {
      const exp = Math.floor((clock.wall() + ttlMs) / 1_000);
      const body = `${HEAD}.${base64url({ username: user, revision, exp })}`;
      return `${body}.${signatureOf(body)}`;
    },
    check: (token) => bearerAt(token, clock.wall() / 1_000),
    checkFormer: (token) => bearerAt(token, 0),
  };
}

function bearerOf(claims: unknown, nowSeconds: number): Bearer | undefined {
  const { username, revision, exp } = (claims ?? {}) as Record<string, unknown>;
  if (typeof username !== 'string' || username === '') return undefined;
  if (typeof revision !== 'number' || !Number.isSafeInteger(revision)) return undefined;
  if (typeof exp !== 'number' || exp <= nowSeconds) return undefined;
  return { user: username, revision };
}

function base64url(value: object): string {
  return Buffer.from(JSON.stringify(value)).toString('base64url');
}

function parse(part: string): unknown {
  try {
    return JSON.parse(Buffer.from(part, 'base64url').toString());
  } catch {
    return undefined;
  }
}
