import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { describe, expect, it, onTestFinished } from 'vitest';
import {
  generateSigningKey,
  signerKeySet,
  signToken,
} from '../../../../../test/support/signing.ts';
import { ManualClock } from '../../base/clock.ts';
import type { HoldfastError } from '../../model/errors.ts';
import { writeSigningKeys } from '../../model/signing-keys.ts';
import { GrantVerifier } from '../grants/grant-verifier.ts';
import { type FetchSigningKeysOptions, fetchSigningKeys } from './fetched-signing-keys.ts';
import type { SigningKey } from './signed-token.ts';

const URL = 'http://127.0.0.1:2379';
const [one, two] = [generateSigningKey('one'), generateSigningKey('two')];

/** A fake server, which can be unreachable. */
class FakeServer {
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
  signToken(signerKeySet([key]), {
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
    const server = new FakeServer();
    await server.fetchKeys();
    await server.fetchKeys({}, 'https://keys.example/ours');
    expect(server.asked).toEqual([
      `${URL}/.well-known/holdfast-signing-keys`,
      'https://keys.example/ours',
    ]);
  });

  it('are refused if they could be forged on the way', async () => {
    const server = new FakeServer();
    for (const url of ['http://10.0.0.1:2379', 'http://localhost.example/', 'ftp://x', 'x', '']) {
      expect([url, await codeOf(server.fetchKeys({}, url))]).toEqual([url, 'invalid-argument']);
    }
    await server.fetchKeys({ insecure: true }, 'http://10.0.0.1:2379');
    for (const url of ['http://localhost:1', 'http://127.0.0.2', 'http://[::1]:2379']) {
      await server.fetchKeys({}, url);
    }
  });

  it('are fetched once for an unknown key, however many calls need it', async () => {
    const server = new FakeServer();
    const keys = await server.fetchKeys();
    server.keys = [two, one];
    server.clock.advance(5_000);
    await Promise.all(Array.from({ length: 50 }, () => keys.ready(signedBy(two))));
    expect([...keys.verifiers.keys()]).toEqual(['two', 'one']);
    expect(server.asked).toHaveLength(2);
  });

  it('are fetched at a limited rate, whatever signed tokens are presented', async () => {
    const server = new FakeServer();
    const keys = await server.fetchKeys();
    for (let at = 0; at < 1_000; at++) {
      server.clock.advance(20);
      await keys.ready(signedBy(generateSigningKey(`invented-${at}`)));
    }
    expect(server.asked.length).toBeLessThanOrEqual(1 + 20_000 / 5_000);
  });

  it('are not fetched for a malformed signed token', async () => {
    const server = new FakeServer();
    const keys = await server.fetchKeys();
    server.clock.advance(5_000);
    await keys.ready('hf1');
    await keys.ready('no signed token at all');
    expect(server.asked).toHaveLength(1);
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
    const server = new FakeServer();
    server.keys = [one, two];
    const headers = { 'cache-control': 'max-age=60' };
    server.respond = () => new Response(writeSigningKeys(server.keys), { headers });
    const keys = await server.fetchKeys();
    server.keys = [two];
    server.clock.advance(59_999);
    await keys.ready(signedBy(one));
    expect(keys.verifiers.has('one')).toBe(true);
    server.clock.advance(1);
    await keys.ready(signedBy(one));
    expect(keys.verifiers.has('one')).toBe(false);
  });

  it('are cached for their `max-age` up to an hour, and for five minutes without one', async () => {
    const server = new FakeServer();
    for (const [header, ageMs] of [
      ['public, max-age=10', 10_000],
      ['max-age=99999999', 3_600_000],
      ['no-cache', 300_000],
      [undefined, 300_000],
    ] as const) {
      const headers = header === undefined ? {} : { 'cache-control': header };
      server.respond = () => new Response(writeSigningKeys(server.keys), { headers });
      const keys = await server.fetchKeys();
      server.asked.length = 0;
      server.clock.advance(ageMs - 1);
      await keys.ready(signedBy(one));
      expect([header, server.asked.length]).toEqual([header, 0]);
      server.clock.advance(1);
      await keys.ready(signedBy(one));
      expect([header, server.asked.length]).toEqual([header, 1]);
    }
  });

  it('remain valid for a limited time while the server cannot be reached, and unknown keys fail', async () => {
    const server = new FakeServer();
    const keys = await server.fetchKeys({ keepFor: 3_600_000 });
    server.away = true;
    server.clock.advance(1_800_000);
    expect(await codeOf(keys.ready(signedBy(one)))).toBe('fine');
    expect(await codeOf(keys.ready(signedBy(two)))).toBe('unavailable');
    server.clock.advance(1_800_000);
    expect(await codeOf(keys.ready(signedBy(one)))).toBe('unavailable');
    server.away = false;
    server.clock.advance(5_000);
    expect(await codeOf(keys.ready(signedBy(one)))).toBe('fine');
  });

  it('must be fetched at the start, unless `initial` provides them', async () => {
    const server = new FakeServer();
    server.away = true;
    expect(await codeOf(server.fetchKeys())).toBe('unavailable');
    const keys = await server.fetchKeys({ initial: [one] });
    await keys.ready(signedBy(one));
    expect(keys.verifiers.has('one')).toBe(true);
  });

  it.each([
    { bytes: 65_536, code: 'fine' },
    { bytes: 65_537, code: 'unavailable' },
  ])('are limited to 64 KiB: a response of $bytes bytes gives $code', async ({ bytes, code }) => {
    const server = new FakeServer();
    server.respond = () => new Response(writeSigningKeys(server.keys).padEnd(bytes));
    expect(await codeOf(server.fetchKeys())).toBe(code);
  });

  it('are refused if the answer is invalid or late', async () => {
    const server = new FakeServer();
    const answers: (() => Response | Promise<Response>)[] = [
      () => new Response(writeSigningKeys(server.keys), { status: 404 }),
      () => new Response('<html>'),
      () => new Response('{}'),
    ];
    for (const respond of answers) {
      server.respond = respond;
      expect(await codeOf(server.fetchKeys())).toBe('unavailable');
    }
    const unanswered = fetchSigningKeys(URL, {
      clock: server.clock,
      fetch: ((_url: unknown, { signal }: { signal: AbortSignal }) =>
        new Promise((_resolve, reject) => {
          signal.addEventListener('abort', () => reject(signal.reason));
        })) as unknown as typeof globalThis.fetch,
    });
    server.clock.advance(2_000);
    expect(await codeOf(unanswered)).toBe('unavailable');
    expect(server.clock.pending).toBe(0);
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
    const server = new FakeServer();
    const keys = await server.fetchKeys();
    const verifier = new GrantVerifier('test', {
      clock: server.clock,
      signedTokens: { keys, required: true },
    });
    server.keys = [two];
    server.clock.advance(5_000);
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
  it("doesn't need a connection", async () => {
    const verifier = new GrantVerifier('test', {
      clock: new ManualClock(),
      signedTokens: { keys: signerKeySet([one]), required: true },
    });
    expect(await verifiedToken(verifier, signedBy(one))).toBe(34);
  });

  it('accepts only signed tokens of its tenant; by default, only signed tokens without a tenant', async () => {
    const claims = { token: 3, resource: 'r', holder: 'h', expiresAtMs: 1_750_000_010_000 };
    const of = (tenant: string): string => signToken(signerKeySet([one]), { ...claims, tenant });
    const rule = { keys: signerKeySet([one]), required: true };
    const clock = new ManualClock();
    expect(
      await codeOf(
        verifiedToken(new GrantVerifier('test', { clock, signedTokens: rule }), of('shop')),
      ),
    ).toBe('other-tenant');
    const shop = new GrantVerifier('test', { clock, signedTokens: { ...rule, tenant: 'shop' } });
    expect(await verifiedToken(shop, of('shop'))).toBe(3);
    expect(await codeOf(verifiedToken(shop, of('')))).toBe('other-tenant');
  });
});
