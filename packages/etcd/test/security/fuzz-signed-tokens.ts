/**
 * Fuzzes signed token verification. Tokens from several servers are tampered with, spliced
 * together, and presented for the wrong resource. A reference model that knows every issued token
 * determines the expected result.
 */

import { createHmac } from 'node:crypto';
import { heartbeat } from '../../../../test/support/fuzz-checks.ts';
import { generateSigningKey, signerKeySet, signToken } from '../../../../test/support/signing.ts';
import { type Bytes, text, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { type Random, seededRandom } from '../../../holdfast/src/base/random.ts';
import {
  type SigningKeySet,
  verifySignedToken,
} from '../../../holdfast/src/guard/signed-tokens/signed-token.ts';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import {
  type SignedTokenClaims,
  type SignedTokenExpectation,
  writeSignedToken,
} from '../../../holdfast/src/model/signed-token.ts';
import { readSigningKeys, writeSigningKeys } from '../../../holdfast/src/model/signing-keys.ts';
import { mutate } from '../http2/fuzz.ts';

/** The function under test. The control passes one with a fault. */
export type Verify = typeof verifySignedToken;

const WALL_MS = 1_750_000_000_000;
const NAMES = ['', 'a', 'b', 'orders/42', 'orders/4', 'shop', '\u{1f512}', '"', '\\', 'é\0'];

/** Two trusted keys, and an untrusted one with the id of one of them. */
const OURS = [generateSigningKey('k1'), generateSigningKey('k2')];
const IMPOSTOR = generateSigningKey('k1');
const KNOWN: SigningKeySet = signerKeySet(OURS.map(({ id, public: x }) => ({ id, public: x })));
const SIGNERS = [...OURS, IMPOSTOR, generateSigningKey('k3')].map((key) => signerKeySet([key]));

function randomClaims(random: Random): SignedTokenClaims {
  return {
    token: random.integer(1, 40),
    tenant: random.pick(NAMES),
    resource: random.pick(NAMES.filter((name) => name !== '')),
    holder: random.pick(NAMES),
    expiresAtMs: WALL_MS + random.integer(-3, 4),
  };
}

interface Issued {
  readonly signed: string;
  readonly claims: SignedTokenClaims;
  readonly ours: boolean;
}

function issue(random: Random): Issued {
  const claims = randomClaims(random);
  const which = random.integer(0, SIGNERS.length + 1);
  const signer = SIGNERS[which];
  if (signer) return { claims, signed: signToken(signer, claims), ours: which < OURS.length };
  // Signed with public information: the public key itself.
  const mac = (signed: Bytes): Bytes =>
    createHmac('sha512', OURS[0]!.public).update(signed).digest();
  return { claims, signed: writeSignedToken(claims, 'k1', mac), ours: false };
}

function presented(issued: readonly Issued[], random: Random): string {
  const { signed } = random.pick(issued);
  switch (random.integer(0, 5)) {
    case 0:
      return signed;
    case 1: {
      const parts = signed.split('.');
      parts[random.integer(0, parts.length)] = random.pick(random.pick(issued).signed.split('.'));
      return parts.join('.');
    }
    case 2: {
      // Changes a single character, which a lenient base64 decoder may ignore.
      const at = random.chance(0.5) ? signed.length - 1 : random.integer(0, signed.length);
      const sign = random.pick([
        ...'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_=.',
      ]);
      return signed.slice(0, at) + sign + signed.slice(at + 1);
    }
    case 3:
      return signed + random.pick(['=', '.', ' ', '\0', 'A']);
    default:
      return text(mutate(utf8(signed), random));
  }
}

function expectation(claims: SignedTokenClaims, random: Random): SignedTokenExpectation {
  // At most one wrong part, because with several only the first check would be tested.
  const other = randomClaims(random);
  const odd = random.pick(['nothing', 'nothing', 'tenant', 'resource', 'token']);
  const tenant = odd === 'tenant' ? other.tenant : claims.tenant;
  const resource = odd === 'resource' ? other.resource : claims.resource;
  const token = odd === 'token' ? other.token : claims.token;
  return {
    resource,
    ...(random.chance(0.8) ? { tenant } : {}),
    ...(random.chance(0.5) ? { token } : {}),
    skewMs: random.integer(0, 3),
    ...(random.chance(0.5) ? { lifeMsMax: random.integer(0, 3) } : {}),
  };
}

/** The reference model: returns whether a signed token with these claims must be accepted. */
function mustHold(claims: SignedTokenClaims, expected: SignedTokenExpectation): boolean {
  const { resource, tenant, token, skewMs = 0, lifeMsMax } = expected;
  if (claims.resource !== resource) return false;
  if (tenant !== undefined && claims.tenant !== tenant) return false;
  if (token !== undefined && claims.token !== token) return false;
  if (claims.expiresAtMs + skewMs <= WALL_MS) return false;
  return lifeMsMax === undefined || claims.expiresAtMs - WALL_MS <= lifeMsMax + skewMs;
}

/** Runs one input. Throws if the guard and the reference model disagree. */
function once(random: Random, verify: Verify): void {
  const issued = Array.from({ length: random.integer(1, 3) }, () => issue(random));
  const signed = presented(issued, random);
  const made = issued.find((one) => one.ours && one.signed === signed);
  const expected = expectation(random.pick(issued).claims, random);
  const wanted = made !== undefined && mustHold(made.claims, expected);
  let held: SignedTokenClaims | undefined;
  try {
    held = verify(KNOWN, signed, expected, WALL_MS);
  } catch (error) {
    if (!HoldfastError.is(error, 'token-unsigned') || !error.details.signedToken) throw error;
  }
  if ((held !== undefined) !== wanted) {
    throw new Error(
      `${signed} ${wanted ? 'was refused' : 'was taken'} for ${JSON.stringify(expected)}`,
    );
  }
  if (held && JSON.stringify(held) !== JSON.stringify(made!.claims))
    throw new Error(`${signed} became ${JSON.stringify(held)}`);
  documents(random);
}

/** Checks that an altered key set is read or refused, without another error. */
function documents(random: Random): void {
  const sound = utf8(writeSigningKeys(OURS));
  const document = text(random.chance(0.2) ? sound : mutate(sound, random));
  try {
    signerKeySet(readSigningKeys(document));
  } catch (error) {
    if (!HoldfastError.is(error, 'invalid-argument')) throw error;
  }
}

export interface FuzzedSignedTokens {
  readonly inputs: number;
  readonly finding: { readonly seed: number; readonly what: string } | undefined;
}

/** Runs consecutive seeds until the time or the number is reached, or until an input fails. */
export function fuzzSignedTokens(
  seed: number,
  until: { readonly inputs?: number; readonly forMs?: number },
  verify: Verify = verifySignedToken,
): FuzzedSignedTokens {
  const { inputs: most = Number.POSITIVE_INFINITY, forMs = Number.POSITIVE_INFINITY } = until;
  const start = performance.now();
  let inputs = 0;
  for (; inputs < most && performance.now() - start < forMs; inputs++) {
    heartbeat(seed + inputs);
    try {
      once(seededRandom(seed + inputs), verify);
    } catch (error) {
      return { inputs, finding: { seed: seed + inputs, what: String(error) } };
    }
  }
  return { inputs, finding: undefined };
}

/** Guards with one fault each. The fuzzer must find every fault. */
export const PLANTED: Readonly<Record<string, Verify>> = {
  'any signature': (keys, signed, expected, wallMs) => {
    const [version, id, claims] = signed.split('.');
    const own = OURS.find((key) => key.id === id);
    if (!own || !claims) return verifySignedToken(keys, signed, expected, wallMs);
    const { t, n, r, h, e } = JSON.parse(Buffer.from(claims, 'base64url').toString()) as never;
    const again = { token: t, tenant: n, resource: r, holder: h, expiresAtMs: e };
    const resigned = signToken(signerKeySet([own]), again);
    return version === 'hf1' ? verifySignedToken(keys, resigned, expected, wallMs) : again;
  },
  'lenient base64': (keys, signed, expected, wallMs) => {
    const parts = signed.split('.');
    const exact = parts.map((part, at) =>
      at < 2 ? part : Buffer.from(part, 'base64url').toString('base64url'),
    );
    return verifySignedToken(keys, exact.join('.'), expected, wallMs);
  },
  'any tenant': (keys, signed, { tenant: _tenant, ...expected }, wallMs) =>
    verifySignedToken(keys, signed, expected, wallMs),
  'any token': (keys, signed, { token: _token, ...expected }, wallMs) =>
    verifySignedToken(keys, signed, expected, wallMs),
  'one millisecond late': (keys, signed, expected, wallMs) =>
    verifySignedToken(keys, signed, expected, wallMs - 1),
  'any future': (keys, signed, { lifeMsMax: _lifeMsMax, ...expected }, wallMs) =>
    verifySignedToken(keys, signed, expected, wallMs),
  'every key': (_keys, signed, expected, wallMs) =>
    verifySignedToken(
      signerKeySet([...OURS, generateSigningKey('k3'), IMPOSTOR]),
      signed,
      expected,
      wallMs,
    ),
};
