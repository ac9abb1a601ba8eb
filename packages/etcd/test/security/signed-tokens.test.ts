/**
 * Tests signed tokens end to end. A server signs tokens for a client that holds the lock. An HTTP
 * guard that only has the server's public keys must accept valid tokens and reject everything else.
 */

import { createServer, type Server } from 'node:http';
import { afterEach, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { listening } from '../../../../test/support/listening.ts';
import { MemoryMarks } from '../../../../test/support/memory-marks.ts';
import { generateSigningKey, signerKeySet, signToken } from '../../../../test/support/signing.ts';
import { text, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { connect, type LockClient } from '../../../holdfast/src/client/client.ts';
import type { Grant } from '../../../holdfast/src/client/grant.ts';
import type { SignedTokenRule } from '../../../holdfast/src/guard/grants/guard-options.ts';
import { HttpGuard } from '../../../holdfast/src/guard/http/guard.ts';
import { problemOf } from '../../../holdfast/src/guard/http/problems.ts';
import {
  type FetchedSigningKeys,
  fetchSigningKeys,
} from '../../../holdfast/src/guard/signed-tokens/fetched-signing-keys.ts';
import { SIGNING_KEYS_PATH } from '../../../holdfast/src/model/signing-keys.ts';
import { etcdBackend } from '../../src/backend/backend.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { openKv } from '../../src/kv/open.ts';
import { serve } from '../../src/server/serve.ts';
import type { Method } from '../../src/wire/messages/descriptor.ts';
import { AuthService, ExtensionsService, KVService } from '../../src/wire/messages/methods.ts';
import { storedLockRequest } from '../lock-request-keys.ts';
import { PASSWORDS, ServerFixture, type UserName } from './server-fixture.ts';

const RESOURCE = 'a/orders';
let fixture: ServerFixture;
let closing: (() => unknown)[];

beforeEach(async () => {
  closing = [];
  fixture = await ServerFixture.open();
});

afterEach(async () => {
  for (const close of closing.reverse()) await close();
  await fixture[Symbol.asyncDispose]();
});

const address = (): string => `http://127.0.0.1:${fixture.server.port}`;

async function client(user?: string, password = ''): Promise<LockClient> {
  const login = user === undefined ? '' : `${encodeURIComponent(user)}:${password}@`;
  const made = await connect(`etcd://${login}127.0.0.1:${fixture.server.port}`, { ttl: '20s' });
  closing.push(() => made.close());
  return made;
}

const as = (name: UserName): Promise<LockClient> => client(name, PASSWORDS[name]);

/** A service behind a guard. It records the requests that reached it. */
interface Service {
  readonly effects: string[];
  readonly guard: string;
  send(token: string | number, effect: string): Promise<number>;
}

async function guarded(
  signedTokens: SignedTokenRule | undefined,
  clock = new ManualClock(),
): Promise<Service> {
  const effects: string[] = [];
  const options = { clock, ...(signedTokens ? { signedTokens } : {}) };
  const guard = new HttpGuard(new MemoryMarks(), options);
  const server = createServer(async (request, response) => {
    try {
      await guard.withFence(
        request,
        async () => {
          let body = '';
          for await (const part of request) body += text(part as Uint8Array);
          effects.push(body);
        },
        { resource: RESOURCE },
      );
      response.end();
    } catch (error) {
      const { status, headers, body } = problemOf(error);
      response.writeHead(status, headers).end(body);
    }
  });
  const url = await listen(server);
  const send = async (token: string | number, body: string): Promise<number> => {
    const headers = { 'holdfast-token': String(token) };
    const response = await fetch(url, { method: 'POST', headers, body });
    await response.text();
    return response.status;
  };
  return { effects, guard: url, send };
}

const listen = (server: Server): Promise<string> => listening(server, closing);

/** Returns a clock that differs from the server's by `offsetMs`. */
const clockAt = (offsetMs = 0): ManualClock => new ManualClock({ wallMs: Date.now() + offsetMs });

async function serverKeys(clock?: ManualClock): Promise<FetchedSigningKeys> {
  return await fetchSigningKeys(address(), clock ? { clock } : {});
}

const signedOf = async (grant: Grant): Promise<string> => (await grant.signedToken()).signed;

async function code(run: Promise<unknown>): Promise<string> {
  return await run.then(
    () => 'no error',
    (error: { code?: string }) => error.code ?? String(error),
  );
}

describe('a guard that requires signed tokens', () => {
  test('admits the holder of a lock and refuses every number that was only invented', async () => {
    const grant = await (await client()).acquire(RESOURCE);
    const service = await guarded({ keys: await serverKeys(), required: true }, clockAt());
    const forger = signerKeySet([
      generateSigningKey((await serverKeys()).verifiers.keys().next().value!),
    ]);
    const expiresAtMs = Date.now() + 60_000;
    const forged = signToken(forger, {
      token: 2 ** 52,
      tenant: '',
      resource: RESOURCE,
      holder: 'a forger',
      expiresAtMs,
    });
    expect(await service.send(2 ** 52, 'invented')).toBe(403);
    expect(await service.send(forged, 'forged')).toBe(403);
    expect(await service.send(grant.token, 'bare')).toBe(403);
    expect(await service.send(await signedOf(grant), 'real')).toBe(200);
    expect(service.effects).toEqual(['real']);
  });

  test('control: without the requirement an invented number passes and locks the holder out', async () => {
    const grant = await (await client()).acquire(RESOURCE);
    const service = await guarded(undefined);
    expect(await service.send(2 ** 52, 'invented')).toBe(200);
    expect(await service.send(grant.token, 'real')).toBe(409);
    expect(service.effects).toEqual(['invented']);
  });

  test('only accepts a signed token that was issued for its resource', async () => {
    const locks = await client();
    const other = await locks.acquire('a/invoices');
    const service = await guarded({ keys: await serverKeys(), required: true }, clockAt());
    expect(await service.send(await signedOf(other), 'other')).toBe(403);
    expect(await service.send(await signedOf(await locks.acquire(RESOURCE)), 'own')).toBe(200);
  });

  test('refuses as stale the signed token of a holder before, and of an older epoch', async () => {
    const locks = await client();
    const clock = clockAt();
    const service = await guarded({ keys: await serverKeys(clock), required: true }, clock);
    const first = await locks.acquire(RESOURCE);
    const firstSignedToken = await signedOf(first);
    await first.release();
    const second = await locks.acquire(RESOURCE);
    const secondSignedToken = await signedOf(second);
    expect(await service.send(secondSignedToken, 'second')).toBe(200);
    expect(await service.send(firstSignedToken, 'first, late')).toBe(409);
    await second.release();
    await fixture.kv.raiseEpoch(1);
    const third = await locks.acquire(RESOURCE);
    expect(third.token).toBeGreaterThan(second.token);
    // The new epoch has new keys, and the guard may fetch them again.
    clock.advance(5_000);
    expect(await service.send(await signedOf(third), 'third')).toBe(200);
    expect(await service.send(secondSignedToken, 'second, of the epoch before')).toBe(409);
    expect(service.effects).toEqual(['second', 'third']);
  });

  test('admits a signed token that has travelled as JSON', async () => {
    const service = await guarded({ keys: await serverKeys(), required: true }, clockAt());
    const grant = await (await client()).acquire(RESOURCE);
    expect(await service.send(JSON.stringify(await grant.signedToken()), 'x')).toBe(200);
  });

  test('refuses a signed token that has expired, by its own clock and with the allowance it was given', async () => {
    const keys = await serverKeys();
    const grant = await (await client()).acquire(RESOURCE);
    const { signed, validMs } = await grant.signedToken();
    expect(validMs).toBeGreaterThan(10_000);
    expect(validMs).toBeLessThanOrEqual(20_000);
    const late = clockAt(21_000);
    expect(await (await guarded({ keys, required: true }, late)).send(signed, 'x')).toBe(403);
    const patient = { keys, required: true, skew: '1m' };
    expect(await (await guarded(patient, late)).send(signed, 'x')).toBe(200);
  });

  test('refuses everything when its clock is so far behind that it could not tell what has expired', async () => {
    const keys = await serverKeys();
    const grant = await (await client()).acquire(RESOURCE);
    const signed = await signedOf(grant);
    const behind = await guarded({ keys, required: true }, clockAt(-3_600_000));
    expect(await behind.send(signed, 'x')).toBe(403);
    const slightly = await guarded({ keys, required: true }, clockAt(-30_000));
    expect(await slightly.send(signed, 'x')).toBe(200);
  });

  test('admits what the key before signed and what the new one signs, after a rotation', async () => {
    const locks = await client();
    const keys = await serverKeys();
    const service = await guarded({ keys, required: true }, clockAt());
    const grant = await locks.acquire(RESOURCE);
    const before = await signedOf(grant);
    const root = fixture.client();
    const known = [...keys.verifiers.keys()];
    const { keyId, published } = await root.unary(ExtensionsService.RotateSigningKeys, {});
    // The guard already had the new key before it was used.
    expect(known).toContain(keyId);
    expect(published).toContain(known[0]);
    const { signed: after } = await grant.signedToken({ refresh: true });
    expect(after.split('.')[1]).toBe(keyId);
    expect(before.split('.')[1]).toBe(known[0]);
    expect(await service.send(after, 'after')).toBe(200);
    expect(await service.send(before, 'before')).toBe(200);
  });

  test('fetches a key it does not know, and trusts none that was thrown away', async () => {
    const locks = await client();
    const clock = clockAt();
    const keys = await serverKeys(clock);
    const service = await guarded({ keys, required: true }, clock);
    const grant = await locks.acquire(RESOURCE);
    const stolen = await signedOf(grant);
    await fixture.client().unary(ExtensionsService.RotateSigningKeys, { discard: true });
    const { signed } = await grant.signedToken({ refresh: true });
    // The guard limits its fetches, whatever callers send.
    expect(await service.send(signed, 'too early')).toBe(403);
    clock.advance(5_000);
    expect(await service.send(signed, 'new key')).toBe(200);
    expect(await service.send(stolen, 'void')).toBe(403);
    expect(service.effects).toEqual(['new key']);
  });

  test('keeps using cached keys while the server is down', async () => {
    const clock = clockAt();
    const keys = await serverKeys(clock);
    const service = await guarded({ keys, required: true }, clock);
    const locks = await client();
    const signed = await signedOf(await locks.acquire(RESOURCE));
    await locks.close();
    await fixture.server.close();
    clock.advance(10_000);
    expect(await service.send(signed, 'offline')).toBe(200);
  });
});

async function kvAs(user?: string, password?: string): Promise<Kv> {
  const kv = await openKv(
    `etcd://127.0.0.1:${fixture.server.port}`,
    user ? { user, password } : {},
  );
  onTestFinished(() => kv.close());
  return kv;
}

async function tokenSignerAs(user: keyof typeof PASSWORDS) {
  return (await kvAs(user, PASSWORDS[user])).tokenSigner!;
}

describe('the server signs only what is true', () => {
  test('not the token of a waiter, which is above the holder’s', async () => {
    const locks = await client();
    const holder = await locks.acquire(RESOURCE);
    const other = await client();
    const waiting = other.acquire(RESOURCE);
    const root = fixture.client();
    const line = { key: utf8(`${RESOURCE}/`), rangeEnd: utf8(`${RESOURCE}0`) };
    let waiter: { key: Uint8Array; lease: bigint } | undefined;
    while (!waiter) {
      const { kvs } = await root.unary(KVService.Range, line);
      waiter = kvs.find((kv) => kv.createRevision !== holder.token);
    }
    const { key, lease } = waiter;
    await expect(root.unary(ExtensionsService.SignToken, { key, lease })).rejects.toThrow(
      'still waiting',
    );
    await holder.release();
    const grant = await waiting;
    const signedToken = await root.unary(ExtensionsService.SignToken, { key, lease });
    expect(signedToken.token).toBe(grant.token);
  });

  test('not a lock request that is gone, of another lease, under another token, or no lock request at all', async () => {
    const locks = await client();
    const grant = await locks.acquire(RESOURCE);
    const { key, token, lease } = await storedLockRequest(fixture.kv, grant);
    const { tokenSigner } = await kvAs();
    const ask = (request: object): Promise<string> =>
      code(tokenSigner!.signToken({ key, lease, token, ...request }));
    expect(await ask({})).toBe('no error');
    expect(await ask({ token: token + 1 })).toBe('lock-lost');
    expect(await ask({ token: 1 })).toBe('lock-lost');
    expect(await ask({ token: 2 ** 48 + token })).toBe('lock-lost');
    expect(await ask({ lease: lease + 1n })).toBe('lock-lost');
    for (const odd of ['', 'x', '/', 'a/', '/7a3f', 'a/orders', 'a/xyz', 'a/0', 'a/7a3f/']) {
      expect([odd, await ask({ key: utf8(odd) })]).toEqual([odd, 'invalid-argument']);
    }
    const unheld = utf8('a/plain/7a3f');
    await fixture.client().unary(KVService.Put, { key: unheld });
    expect(await ask({ key: unheld, lease: 0x7a3fn, token: 0 })).toBe('lock-lost');
    // The lease in the key's name isn't the lease that it's attached to.
    const posing = utf8('a/posing/7a3f');
    await fixture.client().unary(KVService.Put, { key: posing, lease });
    expect(await ask({ key: posing, lease: 0n, token: 0 })).toBe('lock-lost');
    await grant.release();
    expect(await ask({})).toBe('lock-lost');
    await locks.backend.end(grant.session.id);
    expect(await code(grant.signedToken())).toBe('lock-lost');
  });

  test('not permits and read-write locks, which can have several holders', async () => {
    const locks = await client();
    const reader = await locks.readWriteLock('a/book').acquire('read');
    for (let slot = 0; slot < 2; slot++) {
      const permit = await locks.semaphore('a/pool', 2).acquire();
      expect(await code(permit.signedToken())).toBe('invalid-argument');
    }
    expect(await code(reader.signedToken())).toBe('invalid-argument');
  });

  test('a lock below another one’s name does not stand in its line', async () => {
    const locks = await client();
    for (let at = 0; at < 20; at++) await locks.acquire(`a/${at}`);
    const grant = await locks.acquire('a');
    expect((await grant.signedToken()).resource).toBe('a');
    const second = fixture.client().unary(ExtensionsService.SignToken, { key: utf8('a/7a3f') });
    await expect(second).rejects.toThrow('no lock request');
  });

  test('a leader, each lock of several, and a lock with a delay have their signed tokens too', async () => {
    const locks = await client();
    const leadership = await locks.election('a/chair').campaign();
    expect(await leadership.signedToken()).toMatchObject({
      token: leadership.token,
      resource: 'a/chair',
      tenant: '',
      holder: `lease ${leadership.session.id}`,
    });
    const several = await locks.acquire(['a/2', 'a/1']);
    const signedToken = await several.signedTokens();
    expect([...signedToken].map(([name, { resource }]) => [name, resource])).toEqual([
      ['a/1', 'a/1'],
      ['a/2', 'a/2'],
    ]);
    await several.release();
    const sign = vi.spyOn(locks.backend, 'signToken');
    await expect(several.signedTokens({ refresh: true })).rejects.toMatchObject({
      code: 'lock-lost',
    });
    expect(sign).not.toHaveBeenCalled();
    const delayed = await locks.acquire('a/delayed', { lockDelay: '5s' });
    expect((await delayed.signedToken()).token).toBe(delayed.token);
  });

  test('a lock request that etcd’s own Lock service made, through JSON', async () => {
    const { ID } = JSON.parse(await (await fixture.json('/v3/lease/grant', '{"TTL":20}')).text());
    const name = Buffer.from(RESOURCE).toString('base64');
    const lock = JSON.stringify({ name, lease: ID });
    const { key } = JSON.parse(await (await fixture.json('/v3/lock/lock', lock)).text());
    const body = JSON.stringify({ key, lease: ID });
    const answer = JSON.parse(await (await fixture.json('/v3/extensions/sign-token', body)).text());
    expect(answer).toMatchObject({ resource: RESOURCE, token: expect.stringMatching(/^\d+$/) });
    const service = await guarded({ keys: await serverKeys(), required: true }, clockAt());
    expect(await service.send(answer.signed, 'by JSON')).toBe(200);
  });

  test('a present signed token is used until half of its time is over', async () => {
    const grant = await (await client()).acquire(RESOURCE);
    const [one, two] = await Promise.all([grant.signedToken(), grant.signedToken()]);
    expect(two).toBe(one);
    expect(await grant.signedToken()).toBe(one);
    expect(await grant.signedToken({ refresh: true })).not.toBe(one);
  });
});

describe('with access control', () => {
  beforeEach(() => fixture.withAccessControl());

  /** Logs in again, because each change of users invalidates earlier logins. */
  const asRoot = async (method: Method, request: object): Promise<void> => {
    await (await fixture.as('root')).unary(method, request as never);
  };

  test('a signed token needs write permission on the lock request and read permission on its queue, and names the user', async () => {
    const grant = await (await as('ann')).acquire(RESOURCE);
    const { holder } = await grant.signedToken();
    expect(holder).toBe(`ann, lease ${grant.session.id}`);
    const { key, token, lease } = await storedLockRequest(fixture.kv, grant);
    const eve = await tokenSignerAs('eve');
    expect(await code(eve.signToken({ key, lease, token }))).toBe('permission-denied');
    await asRoot(AuthService.RoleAdd, { name: 'reader' });
    const perm = { permType: 0, key: utf8('a'), rangeEnd: utf8('c') };
    await asRoot(AuthService.RoleGrantPermission, { name: 'reader', perm });
    await asRoot(AuthService.UserGrantRole, { user: 'eve', role: 'reader' });
    const reader = await tokenSignerAs('eve');
    expect(await code(reader.signToken({ key, lease, token }))).toBe('permission-denied');
  });

  test('a guard that requires signed tokens refuses a user who may write the lock, but does not hold it', async () => {
    await asRoot(AuthService.UserGrantRole, { user: 'eve', role: 'ab' });
    const grant = await (await as('ann')).acquire(RESOURCE);
    const { key, token, lease: own } = await storedLockRequest(fixture.kv, grant);
    for (const name of ['eve', 'root'] as const) {
      const other = await tokenSignerAs(name);
      for (const lease of [0n, own]) {
        expect(await code(other.signToken({ key, lease, token }))).toBe('lock-lost');
      }
    }
    const service = await guarded({ keys: await serverKeys(), required: true }, clockAt());
    expect(await service.send(await signedOf(grant), 'ann')).toBe(200);
  });

  test('only root rotates the keys', async () => {
    expect(await code((await tokenSignerAs('ann')).rotate())).toBe('permission-denied');
    const before = await (await tokenSignerAs('root')).rotate();
    const { keyId } = await (await tokenSignerAs('root')).rotate({ discard: true });
    expect(before.published).not.toContain(keyId);
  });

  test('a tenant’s signed token is for that tenant: a resource of the same name is another one', async () => {
    for (const name of ['shop/ann', 'bank/bob']) {
      await asRoot(AuthService.UserAdd, { name, password: 'secret' });
      await asRoot(AuthService.UserGrantRole, { user: name, role: 'root' });
    }
    const shop = await (await client('shop/ann', 'secret')).acquire(RESOURCE);
    const bank = await (await client('bank/bob', 'secret')).acquire(RESOURCE);
    const own = await (await as('root')).acquire(RESOURCE);
    expect((await shop.signedToken()).tenant).toBe('shop');
    const keys = await serverKeys();
    const signedTokens = [await signedOf(shop), await signedOf(bank), await signedOf(own)];
    const admitted = async (rule: SignedTokenRule): Promise<number[]> => {
      const service = await guarded({ required: true, ...rule }, clockAt());
      const answers: number[] = [];
      for (const signed of signedTokens) answers.push(await service.send(signed, 'x'));
      return answers;
    };
    expect(await admitted({ keys, tenant: 'shop' })).toEqual([200, 403, 403]);
    expect(await admitted({ keys, tenant: 'bank' })).toEqual([403, 200, 403]);
    expect(await admitted({ keys })).toEqual([403, 403, 200]);
    // A lock request of one tenant does not exist for another.
    const lockRequest = await storedLockRequest(await kvAs('shop/ann', 'secret'), shop);
    const bob = (await kvAs('bank/bob', 'secret')).tokenSigner!;
    expect(await code(bob.signToken(lockRequest))).toBe('lock-lost');
  });
});

describe('the public keys', () => {
  test('are served without a login, can be cached, and contain no secret', async () => {
    await fixture.withAccessControl();
    const response = await fetch(address() + SIGNING_KEYS_PATH);
    expect(response.status).toBe(200);
    expect(response.headers.get('cache-control')).toBe('public, max-age=300');
    const body = await response.text();
    const { keys } = JSON.parse(body) as { keys: Record<string, string>[] };
    expect(keys).toHaveLength(2);
    for (const key of keys) {
      expect(key).toMatchObject({ kty: 'OKP', crv: 'Ed25519', use: 'sig', alg: 'EdDSA' });
      expect(Object.keys(key)).not.toContain('d');
    }
    const etag = response.headers.get('etag')!;
    const again = await fetch(address() + SIGNING_KEYS_PATH, {
      headers: { 'if-none-match': etag },
    });
    expect(again.status).toBe(304);
    const posted = await fetch(address() + SIGNING_KEYS_PATH, { method: 'POST' });
    expect(posted.status).toBe(405);
  });

  test('cannot be read or changed by clients and tenants', async () => {
    await fetch(address() + SIGNING_KEYS_PATH);
    const root = fixture.client();
    const everything = { key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0) };
    expect((await root.unary(KVService.Range, everything)).kvs).toEqual([]);
    const record = utf8('\0signing-keys');
    expect((await fixture.kv.range({ key: record })).kvs).toHaveLength(1);
    for (const method of [KVService.Put, KVService.Range, KVService.DeleteRange]) {
      expect(await code(root.unary(method as typeof KVService.Put, { key: record }))).toBe(
        'invalid-argument',
      );
    }
    const before = await (await fetch(address() + SIGNING_KEYS_PATH)).text();
    await root.unary(KVService.DeleteRange, everything);
    expect(await (await fetch(address() + SIGNING_KEYS_PATH)).text()).toBe(before);
  });

  test('are the same from all servers on one store', async () => {
    const servers = await Promise.all(
      [1, 2, 3].map(() => serve({ kv: fixture.kv, listen: { port: 0 } })),
    );
    const documents = await Promise.all(
      servers.map(async ({ port }) => {
        return await (await fetch(`http://127.0.0.1:${port}${SIGNING_KEYS_PATH}`)).text();
      }),
    );
    expect(new Set(documents).size).toBe(1);
    for (const server of servers) await server.close();
  });
});

describe('a server that cannot sign', () => {
  test('fails with the code unsupported', async () => {
    const kv = await openMemoryKv();
    const locks = await connect(etcdBackend(kv));
    const grant = await locks.acquire(RESOURCE);
    await expect(grant.signedToken()).rejects.toMatchObject({
      code: 'unsupported',
      message: expect.stringContaining('Use a Holdfast server'),
    });
    await locks.close();
    await kv.close();
  });
});
