import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import type { HoldfastError } from '../../model/errors.ts';
import { writeSigningKeys } from '../../model/signing-keys.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import { type FetchSigningKeysOptions, fetchSigningKeys } from './fetched-signing-keys.ts';
import { generateSigningKey, type SigningKey, signingKeySet, signToken } from './signed-token.ts';

const URL = 'http://127.0.0.1:2379';
const [one, two] = [generateSigningKey('one'), generateSigningKey('two')];

/** A fake server of an authority, which can be unreachable. */
class Authority {
  readonly clock = new ManualClock();
  readonly asked: string[] = [];
  keys: readonly SigningKey[] = [one];
  away = false;
  respond: () => Response | Promise<Response> = () => new Response(writeSigningKeys(this.keys));

  readonly fetch = async (input: unknown): Promise<Response> => {
    this.asked.push(String(input));
    if (this.away) throw new TypeError('fetch failed');
    return await this.respond();
  };

  fetchKeys(options: FetchSigningKeysOptions = {}, url = URL): ReturnType<typeof fetchSigningKeys> {
    const fetch = this.fetch as typeof globalThis.fetch;
    return fetchSigningKeys(url, { fetch, clock: this.clock, ...options });
  }
}

const signedBy = (key: SigningKey): string =>
  signToken(signingKeySet([key]), {
    token: 34,
    tenant: '',
    resource: 'r',
    holder: 'h',
    expiresAtMs: 1_750_000_010_000,
  });

async function codeOf(run: Promise<unknown>): Promise<string> {
  return await run.then(
    () => 'fine',
    ({ code, details }: HoldfastError) => details.signedToken ?? code,
  );
}

describe('fetched keys', () => {
  it('come from the well-known address, or from a given one', async () => {
    const authority = new Authority();
    await authority.fetchKeys();
    await authority.fetchKeys({}, 'https://keys.example/ours');
    expect(authority.asked).toEqual([
      `${URL}/.well-known/holdfast-signing-keys`,
      'https://keys.example/ours',
    ]);
  });

  it('are refused if they could be forged on the way', async () => {
    const authority = new Authority();
    for (const url of ['http://10.0.0.1:2379', 'http://localhost.example/', 'ftp://x', 'x', '']) {
      expect([url, await codeOf(authority.fetchKeys({}, url))]).toEqual([url, 'invalid-argument']);
    }
    await authority.fetchKeys({ insecure: true }, 'http://10.0.0.1:2379');
    for (const url of ['http://localhost:1', 'http://127.0.0.2', 'http://[::1]:2379']) {
      await authority.fetchKeys({}, url);
    }
  });

  it('are fetched once for an unknown key, however many calls need it', async () => {
    const authority = new Authority();
    const keys = await authority.fetchKeys();
    authority.keys = [two, one];
    authority.clock.advance(5_000);
    await Promise.all(Array.from({ length: 50 }, () => keys.ready(signedBy(two))));
    expect([...keys.verifiers.keys()]).toEqual(['two', 'one']);
    expect(authority.asked).toHaveLength(2);
  });

  it('are fetched at a limited rate, whatever signed tokens are presented', async () => {
    const authority = new Authority();
    const keys = await authority.fetchKeys();
    for (let at = 0; at < 1_000; at++) {
      authority.clock.advance(20);
      await keys.ready(signedBy(generateSigningKey(`invented-${at}`)));
    }
    expect(authority.asked.length).toBeLessThanOrEqual(1 + 20_000 / 5_000);
  });

  it('are not fetched for a malformed signed token', async () => {
    const authority = new Authority();
    const keys = await authority.fetchKeys();
    authority.clock.advance(5_000);
    await keys.ready('hf1');
    await keys.ready('no signed token at all');
    expect(authority.asked).toHaveLength(1);
  });

  it('are not taken from the target of a redirect', async () => {
    const server = createServer((request, response) => {
      if (request.url === '/keys') response.end(writeSigningKeys([one]));
      else response.writeHead(302, { location: '/keys' }).end();
    });
    onTestFinished(() => void server.close().closeAllConnections());
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const options = { clock: new ManualClock() };
    expect(await codeOf(fetchSigningKeys(`${origin}/keys`, options))).toBe('fine');
    expect(await codeOf(fetchSigningKeys(`${origin}/moved`, options))).toBe('unavailable');
  });

  it('are fetched again when they are old, and a discarded key becomes invalid', async () => {
    const authority = new Authority();
    authority.keys = [one, two];
    const headers = { 'cache-control': 'max-age=60' };
    authority.respond = () => new Response(writeSigningKeys(authority.keys), { headers });
    const keys = await authority.fetchKeys();
    authority.keys = [two];
    authority.clock.advance(59_999);
    await keys.ready(signedBy(one));
    expect(keys.verifiers.has('one')).toBe(true);
    authority.clock.advance(1);
    await keys.ready(signedBy(one));
    expect(keys.verifiers.has('one')).toBe(false);
  });

  it('are cached for their `max-age` up to an hour, and for five minutes without one', async () => {
    const authority = new Authority();
    for (const [header, ageMs] of [
      ['public, max-age=10', 10_000],
      ['max-age=99999999', 3_600_000],
      ['no-cache', 300_000],
      [undefined, 300_000],
    ] as const) {
      const headers = header === undefined ? {} : { 'cache-control': header };
      authority.respond = () => new Response(writeSigningKeys(authority.keys), { headers });
      const keys = await authority.fetchKeys();
      authority.asked.length = 0;
      authority.clock.advance(ageMs - 1);
      await keys.ready(signedBy(one));
      expect([header, authority.asked.length]).toEqual([header, 0]);
      authority.clock.advance(1);
      await keys.ready(signedBy(one));
      expect([header, authority.asked.length]).toEqual([header, 1]);
    }
  });

  it('remain valid for a limited time while the authority cannot be reached, and unknown keys fail', async () => {
    const authority = new Authority();
    const keys = await authority.fetchKeys({ keepFor: 3_600_000 });
    authority.away = true;
    authority.clock.advance(1_800_000);
    expect(await codeOf(keys.ready(signedBy(one)))).toBe('fine');
    expect(await codeOf(keys.ready(signedBy(two)))).toBe('unavailable');
    authority.clock.advance(1_800_000);
    expect(await codeOf(keys.ready(signedBy(one)))).toBe('unavailable');
    authority.away = false;
    authority.clock.advance(5_000);
    expect(await codeOf(keys.ready(signedBy(one)))).toBe('fine');
  });

  it('must be fetched at the start, unless `initial` provides them', async () => {
    const authority = new Authority();
    authority.away = true;
    expect(await codeOf(authority.fetchKeys())).toBe('unavailable');
    const keys = await authority.fetchKeys({ initial: [one] });
    await keys.ready(signedBy(one));
    expect(keys.verifiers.has('one')).toBe(true);
  });

  it.each([
    { bytes: 65_536, code: 'fine' },
    { bytes: 65_537, code: 'unavailable' },
  ])('are limited to 64 KiB: a response of $bytes bytes gives $code', async ({ bytes, code }) => {
    const authority = new Authority();
    authority.respond = () => new Response(writeSigningKeys(authority.keys).padEnd(bytes));
    expect(await codeOf(authority.fetchKeys())).toBe(code);
  });

  it('are refused if the answer is invalid or late', async () => {
    const authority = new Authority();
    const answers: (() => Response | Promise<Response>)[] = [
      () => new Response(writeSigningKeys(authority.keys), { status: 404 }),
      () => new Response('<html>'),
      () => new Response('{}'),
    ];
    for (const respond of answers) {
      authority.respond = respond;
      expect(await codeOf(authority.fetchKeys())).toBe('unavailable');
    }
    const unanswered = fetchSigningKeys(URL, {
      clock: authority.clock,
      fetch: ((_url: unknown, { signal }: { signal: AbortSignal }) =>
        new Promise((_resolve, reject) => {
          signal.addEventListener('abort', () => reject(signal.reason));
        })) as unknown as typeof globalThis.fetch,
    });
    authority.clock.advance(2_000);
    expect(await codeOf(unanswered)).toBe('unavailable');
    expect(authority.clock.pending).toBe(0);
  });
});

const verifiedToken = async (
  verifier: GrantVerifier,
  presented: string | { token: number; signed?: string },
) => {
  const shown = typeof presented === 'string' ? presented : { lock: 'r', ...presented };
  return (await verifier.verify(shown, { resource: 'r' }))[0].token;
};

describe('a verifier with fetched keys', () => {
  it('fetches the key of a signed token before it verifies it', async () => {
    const authority = new Authority();
    const keys = await authority.fetchKeys();
    const verifier = new GrantVerifier('test', {
      clock: authority.clock,
      signedTokens: { keys, required: true },
    });
    authority.keys = [two];
    authority.clock.advance(5_000);
    expect(await verifiedToken(verifier, signedBy(two))).toBe(34);
    expect(await codeOf(verifiedToken(verifier, { token: 34, signed: signedBy(one) }))).toBe(
      'unknown-key',
    );
    expect(await codeOf(verifiedToken(verifier, { token: 34 }))).toBe('missing');
    expect(await codeOf(verifiedToken(verifier, { token: 35, signed: signedBy(two) }))).toBe(
      'other-token',
    );
  });
});

describe('a verifier with fixed keys', () => {
  it('needs no connection', async () => {
    const verifier = new GrantVerifier('test', {
      clock: new ManualClock(),
      signedTokens: { keys: signingKeySet([one]), required: true },
    });
    expect(await verifiedToken(verifier, signedBy(one))).toBe(34);
  });

  it('accepts only signed tokens of its tenant; by default, only signed tokens without a tenant', async () => {
    const claims = { token: 3, resource: 'r', holder: 'h', expiresAtMs: 1_750_000_010_000 };
    const of = (tenant: string): string => signToken(signingKeySet([one]), { ...claims, tenant });
    const rule = { keys: signingKeySet([one]), required: true };
    const clock = new ManualClock();
    expect(
      await codeOf(verifiedToken(new GrantVerifier('test', { clock, signedTokens: rule }), of('shop'))),
    ).toBe('other-tenant');
    const shop = new GrantVerifier('test', { clock, signedTokens: { ...rule, tenant: 'shop' } });
    expect(await verifiedToken(shop, of('shop'))).toBe(3);
    expect(await codeOf(verifiedToken(shop, of('')))).toBe('other-tenant');
  });
});
