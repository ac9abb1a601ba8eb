/** Signed login tokens (JWTs), which clients receive when they log in and send with every call. */
import { createHmac, type KeyObject } from 'node:crypto';
import type { Clock } from 'holdfast';

export interface Bearer {
  readonly user: string;
  /** Revision of the users and roles when the token was issued; see `User.tokensSince`. */
  readonly revision: number;
}

export interface AuthTokens {
  issue(bearer: Bearer): Promise<string>;
  /** Resolves with undefined for an invalid token. */
  check(token: string): Promise<Bearer | undefined>;
  /** Like `check`, but accepts expired tokens, too. They only prove an earlier login. */
  checkFormer(token: string): Promise<Bearer | undefined>;
  /** Like `check` without the wait, but knows only tokens that were issued or checked recently. */
  cached(token: string): Bearer | undefined;
}

export interface TokenOptions {
  readonly secret: KeyObject;
  /** Further secrets whose tokens are valid. */
  readonly accepted?: readonly KeyObject[];
  readonly ttlMs: number;
  readonly clock: Clock;
}

const ALGORITHM = 'HS256';
const TOKEN_LENGTH_MAX = 8_192;
/** Twice the default limit of connections. */
const CACHED_MAX = 20_000;
/** The one spelling of a signature. Decoders accept others, with which one token could fill the cache. */
const SIGNATURE = /\.[\w-]{42}[AEIMQUYcgkosw048]$/;

let jose: Promise<typeof import('jose')> | undefined;
/** A server without access control never needs it. */
const loadJose = (): Promise<typeof import('jose')> => (jose ??= import('jose'));

export function signedAuthTokens({
  secret,
  accepted = [],
  ttlMs,
  clock,
}: TokenOptions): AuthTokens {
  const secrets = new Map([secret, ...accepted].map((one) => [keyId(one), one]));
  const cache = new Map<string, Login>();
  const remember = (token: string, login: Login): void => {
    cache.set(token, login);
    if (cache.size > CACHED_MAX) cache.delete(cache.keys().next().value!);
  };
  // Calls that arrive together share one verification.
  const verifying = new Map<string, Promise<Login | undefined>>();
  const verifyAndRemember = async (token: string): Promise<Login | undefined> => {
    try {
      const login = await verify(token, (id) => secrets.get(id) ?? secret);
      if (login) remember(token, login);
      return login;
    } finally {
      verifying.delete(token);
    }
  };
  const find = async (token: string): Promise<Login | undefined> => {
    if (cache.has(token)) return cache.get(token);
    if (!verifying.has(token)) verifying.set(token, verifyAndRemember(token));
    return await verifying.get(token);
  };
  const unlessExpired = (login: Login | undefined): Bearer | undefined =>
    login && clock.wall() < login.expiresAtMs ? login.bearer : undefined;
  return {
    async issue(bearer) {
      const exp = Math.floor((clock.wall() + ttlMs) / 1_000);
      const { SignJWT } = await loadJose();
      const token = await new SignJWT({ username: bearer.user, revision: bearer.revision, exp })
        .setProtectedHeader({ alg: ALGORITHM, kid: keyId(secret) })
        .sign(secret);
      remember(token, { bearer, expiresAtMs: exp * 1_000 });
      return token;
    },
    check: async (token) => unlessExpired(await find(token)),
    checkFormer: async (token) => (await find(token))?.bearer,
    cached: (token) => unlessExpired(cache.get(token)),
  };
}

interface Login {
  readonly bearer: Bearer;
  readonly expiresAtMs: number;
}

/** Ignores the expiry, which is checked at each use. */
async function verify(
  token: string,
  secretOf: (id: string) => KeyObject,
): Promise<Login | undefined> {
  if (token.length > TOKEN_LENGTH_MAX || !SIGNATURE.test(token)) return undefined;
  const { jwtVerify } = await loadJose();
  const options = { algorithms: [ALGORITHM], currentDate: new Date(0) };
  const verified = await jwtVerify(token, ({ kid = '' }) => secretOf(kid), options).catch(
    () => undefined,
  );
  const { username: user, revision, exp } = verified?.payload ?? {};
  if (typeof user !== 'string' || user === '' || exp === undefined) return undefined;
  if (typeof revision !== 'number' || !Number.isSafeInteger(revision)) return undefined;
  return { bearer: { user, revision }, expiresAtMs: exp * 1_000 };
}

function keyId(secret: KeyObject): string {
  return createHmac('sha256', secret).update('key id').digest('base64url').slice(0, 8);
}
