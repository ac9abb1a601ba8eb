/**
 * Fuzzes credential validation for the server's JWTs and for fencing tokens in request headers.
 * Tokens are tampered with, spliced together, forged, and presented too late. A reference model
 * that knows every issued token determines the expected result.
 */

import { createHmac, createSecretKey } from 'node:crypto';
import { heartbeat } from '../../../../test/support/fuzz-checks.ts';
import { MemoryMarks } from '../../../../test/support/memory-marks.ts';
import { text, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { type Random, seededRandom } from '../../../holdfast/src/base/random.ts';
import { HttpGuard } from '../../../holdfast/src/guard/http/guard.ts';
import { problemOf } from '../../../holdfast/src/guard/http/problems.ts';
import { TOKEN_HEADER } from '../../../holdfast/src/guard/http/tokens.ts';
import {
  type AuthTokens,
  type Bearer,
  signedAuthTokens,
  type TokenOptions,
} from '../../src/server/access/tokens.ts';
import { mutate } from '../http2/fuzz.ts';

type Make = (options: TokenOptions) => AuthTokens;

/** The functions under test. The control passes some with a fault. */
export interface TokensUnderTest {
  readonly signed: Make;
  readonly guard: (marks: MemoryMarks) => HttpGuard;
}

const REAL: TokensUnderTest = {
  signed: signedAuthTokens,
  guard: (marks) => new HttpGuard(marks),
};

export interface TokensTarget {
  readonly name: string;
  /** Runs one input and throws on a finding. */
  readonly once: (random: Random, under: TokensUnderTest) => Promise<void>;
}

const TTL_MS = 10_000;
const USERS = ['root', 'a/x', 'b/y', 'é', '"', '__proto__', '\u{1f512}'];
const WALL_MS = 1_750_000_000_000;

function randomBearer(random: Random): Bearer {
  return { user: random.pick(USERS), revision: random.integer(0, 2 ** 40) };
}

/** Returns a valid token or an almost valid one. */
function altered(sound: readonly string[], random: Random): string {
  const one = random.pick(sound);
  const parts = one.split('.');
  switch (random.integer(0, 6)) {
    case 0:
      return one;
    case 1:
      parts[random.integer(0, parts.length)] = random.pick(random.pick(sound).split('.'));
      return parts.join('.');
    case 2: {
      // Changes a single character, mostly the last, which a lenient base64 decoder may ignore.
      const at = random.chance(0.5) ? one.length - 1 : random.integer(0, one.length);
      const signs = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_=.+/';
      return one.slice(0, at) + random.pick([...signs]) + one.slice(at + 1);
    }
    case 3:
      return one + random.pick(['=', '.', ' ', '\0', 'A', '.x', 'x'.repeat(9_000)]);
    case 4:
      return random.pick(['', '.', '..', '...', 'Bearer ', '\ud800']) + random.pick(['', one]);
    default:
      return text(mutate(utf8(one), random));
  }
}

function agree(got: Bearer | undefined, wanted: Bearer | undefined, token: string): void {
  const show = (bearer: Bearer | undefined): string =>
    bearer ? `${bearer.user}@${bearer.revision}` : 'nobody';
  if (show(got) === show(wanted)) return;
  throw new Error(`${JSON.stringify(token)} is ${show(got)} instead of ${show(wanted)}`);
}

// ─── signed tokens ─────────────────────────────────────────────────────────────────────────────

const SECRET = createSecretKey(Buffer.from('a secret of the server, long enough'));

const encode = (value: string): string => Buffer.from(value).toString('base64url');
const HEADS = [
  '{"alg":"none"}',
  '{"alg":"HS256","typ":"JWT"}',
  '{"alg":"RS256","typ":"JWT"}',
  '{"alg":["EdDSA"]}',
  '{"alg":"hs256"}',
  'null',
  '[]',
  '',
];

/** Returns a forged token: with an unknown key, signed with public information, or unsigned. */
function crafted(random: Random): string {
  const claims = JSON.stringify({ username: 'root', revision: 1, exp: 9e9 });
  const body = `${encode(random.pick(HEADS))}.${encode(claims)}`;
  const known = random.pick(['', 'secret', 'unknown']);
  const signed = createHmac('sha256', known).update(body).digest('base64url');
  return `${body}.${random.pick(['', signed])}`;
}

const ODD_CLAIMS: readonly unknown[] = [
  {},
  [],
  null,
  'root',
  { username: '', revision: 1, exp: 9e9 },
  { username: 5, revision: 1, exp: 9e9 },
  { username: 'root', revision: 1.5, exp: 9e9 },
  { username: 'root', revision: '1', exp: 9e9 },
  { username: 'root', revision: 2 ** 60, exp: 9e9 },
  { username: 'root', revision: 1 },
  { username: 'root', revision: 1, exp: '9e9' },
  { username: ['root'], revision: 1, exp: null },
  { __proto__: null, username: null, revision: null, exp: true },
];

/**
 * Returns a token with a valid signature and claims that identify no user, as another program with
 * the secret could issue.
 */
function oddButSigned(random: Random): string {
  const claims = JSON.stringify(random.pick(ODD_CLAIMS));
  const body = `${encode('{"alg":"HS256","typ":"JWT"}')}.${encode(claims)}`;
  return `${body}.${createHmac('sha256', SECRET).update(body).digest('base64url')}`;
}

async function fuzzSigned(random: Random, under: TokensUnderTest): Promise<void> {
  const clock = new ManualClock({ wallMs: WALL_MS });
  const tokens = under.signed({ secret: SECRET, clock, ttlMs: TTL_MS });
  // Another server issues them, so that they are not cached.
  const issuer = signedAuthTokens({ secret: SECRET, clock, ttlMs: TTL_MS });
  const issued = new Map<string, Bearer>();
  for (let i = random.integer(1, 4); i > 0; i--) {
    const bearer = randomBearer(random);
    issued.set(await issuer.issue(bearer), bearer);
  }
  const afterMs = random.pick([0, 1, TTL_MS - 1, TTL_MS, TTL_MS + 999, 10 * TTL_MS]);
  clock.advance(afterMs);
  const kind = random.integer(0, 10);
  const token =
    kind === 0
      ? crafted(random)
      : kind === 1
        ? oddButSigned(random)
        : altered([...issued.keys()], random);
  const wanted = afterMs < TTL_MS ? issued.get(token) : undefined;
  agree(await tokens.check(token), wanted, token);
  agree(tokens.cached(token), wanted, token);
}

// ─── fencing tokens in a header ────────────────────────────────────────────────────────────────

const NUMBERS = ['1', '41', '42', '43', '22000000000000', '9007199254740991'];
const NEAR = ['0', '-1', '+42', '042', '42n', '4.2e1', '0x2a', ' 42', '42 ', '4_2', '42,43', '٤٢'];
const BEYOND = ['9007199254740992', '18446744073709551616', '1e400', 'NaN', '9'.repeat(5_000)];

function headerText(random: Random): string {
  const kind = random.integer(0, 5);
  if (kind < 2) return random.pick(NUMBERS);
  if (kind === 2) return random.pick(NEAR);
  if (kind === 3) return random.pick(BEYOND);
  return String.fromCharCode(...mutate(utf8(random.pick(NUMBERS)), random));
}

/**
 * The reference model: parses a token without a regular expression. Returns undefined for an
 * invalid one.
 */
function numberOf(header: string): number | undefined {
  if (header.length > 19) return undefined;
  let value = 0;
  for (const sign of header) {
    const digit = '0123456789'.indexOf(sign);
    if (digit < 0) return undefined;
    value = value * 10 + Number(digit);
  }
  return header[0] !== '0' && value > 0 && value < 2 ** 53 ? value : undefined;
}

async function fuzzHeader(random: Random, under: TokensUnderTest): Promise<void> {
  const guard = under.guard(new MemoryMarks());
  let mark = 0;
  for (let i = random.integer(1, 6); i > 0; i--) {
    const header = headerText(random);
    const number = numberOf(header);
    const wanted =
      header === '' ? 428 : number === undefined ? 400 : number < mark ? 409 : 'admitted';
    const got = await presented(guard, header);
    if (got !== wanted) {
      throw new Error(`${JSON.stringify(header)} at mark ${mark}: ${got} instead of ${wanted}`);
    }
    if (wanted === 'admitted') mark = number!;
  }
}

async function presented(guard: HttpGuard, header: string): Promise<number | 'admitted'> {
  try {
    return await guard.withFence(
      { headers: { [TOKEN_HEADER]: header } },
      async () => 'admitted' as const,
      { resource: 'r' },
    );
  } catch (error) {
    const { status, body } = problemOf(error);
    if (body.length > 1_000) throw new Error(`a refusal of ${body.length} bytes`);
    return status;
  }
}

export const TOKENS_TARGETS: readonly TokensTarget[] = [
  { name: 'signed tokens', once: fuzzSigned },
  { name: 'fencing tokens', once: fuzzHeader },
];

export interface FuzzedTokens {
  readonly inputs: number;
  readonly slowestMs: number;
  readonly finding: { readonly seed: number; readonly what: string } | undefined;
}

/** Runs consecutive seeds until the time or the number is reached, or until an input fails. */
export async function fuzzTokens(
  target: TokensTarget,
  seed: number,
  until: { readonly inputs?: number; readonly forMs?: number },
  under: TokensUnderTest = REAL,
): Promise<FuzzedTokens> {
  const { inputs: most = Number.POSITIVE_INFINITY, forMs = Number.POSITIVE_INFINITY } = until;
  const start = performance.now();
  let slowestMs = 0;
  let inputs = 0;
  for (; inputs < most && performance.now() - start < forMs; inputs++) {
    const own = seed + inputs;
    heartbeat(own);
    const from = process.cpuUsage();
    try {
      await target.once(seededRandom(own), under);
    } catch (error) {
      return { inputs, slowestMs, finding: { seed: own, what: String(error) } };
    }
    const { user, system } = process.cpuUsage(from);
    slowestMs = Math.max(slowestMs, (user + system) / 1_000);
  }
  return { inputs, slowestMs, finding: undefined };
}

// ─── planted faults ────────────────────────────────────────────────────────────────────────────

/** Makes signed tokens whose `check` receives a changed token. */
const seeing =
  (look: (token: string, options: TokenOptions) => string | Promise<string>): Make =>
  (options) => {
    const tokens = signedAuthTokens(options);
    return { ...tokens, check: async (token) => tokens.check(await look(token, options)) };
  };

const signedWith = (make: Make): TokensUnderTest => ({ ...REAL, signed: make });

function guardReading(read: (header: string) => string): TokensUnderTest['guard'] {
  return (marks) => {
    const guard = REAL.guard(marks);
    const enter: HttpGuard['withFence'] = ({ headers }, work, { resource }) => {
      const { [TOKEN_HEADER]: header } = headers as Record<string, string>;
      return guard.withFence({ headers: { [TOKEN_HEADER]: header && read(header) } }, work, {
        resource,
      });
    };
    return Object.assign(Object.create(guard) as HttpGuard, { withFence: enter });
  };
}

/** Checks with one fault each, and the target that must find it. */
export const PLANTED: Readonly<Record<string, readonly [target: string, TokensUnderTest]>> = {
  'lenient base64': [
    'signed tokens',
    signedWith(
      seeing((token) => {
        const [head = '', claims = '', signed = '', ...more] = token.split('.');
        const exact = Buffer.from(signed, 'base64url').toString('base64url');
        return [head, claims, exact, ...more].join('.');
      }),
    ),
  ],
  'no signature is a signature': [
    'signed tokens',
    signedWith(
      seeing((token, options) => {
        const [, claims = '', signed] = token.split('.');
        if (signed !== '') return token;
        const { username: user, revision } = JSON.parse(
          Buffer.from(claims, 'base64url').toString(),
        ) as { username: string; revision: number };
        return signedAuthTokens(options).issue({ user, revision });
      }),
    ),
  ],
  'never too late': [
    'signed tokens',
    signedWith((options) => {
      const early = signedAuthTokens({ ...options, clock: new ManualClock({ wallMs: WALL_MS }) });
      return early;
    }),
  ],
  'space around a token': ['signed tokens', signedWith(seeing((token) => token.trim()))],
  'any number': [
    'fencing tokens',
    { ...REAL, guard: guardReading((header) => String(Math.trunc(Number(header)) || header)) },
  ],
  'space around a number': [
    'fencing tokens',
    { ...REAL, guard: guardReading((header) => header.trim()) },
  ],
};
