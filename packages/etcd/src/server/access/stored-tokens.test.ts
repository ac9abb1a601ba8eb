import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { systemClock } from '../../../../holdfast/src/base/node/system.ts';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import { PASSWORDS, refusedCall, ServerFixture } from '../../../test/security/server-fixture.ts';
import type { EmbeddedKv } from '../../kv/embedded.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { TOKEN_KEYS_KEY } from '../../kv/model/own-keys.ts';
import { AuthService, KVService, WatchService } from '../../wire/messages/methods.ts';
import { GrpcClient } from '../../wire/net/client/grpc-client.ts';
import { serve } from '../serve.ts';
import { StoredAuthTokens } from './stored-tokens.ts';

const ANN = { user: 'ann', revision: 3 };
const HOUR_MS = 3_600_000;
let clock: ManualClock;
let kv: EmbeddedKv;

beforeEach(async () => {
  clock = new ManualClock({ wallMs: 1_800_000_000_000 });
  kv = await openMemoryKv({ clock });
});

afterEach(() => kv.close());

async function opened(): Promise<StoredAuthTokens> {
  const tokens = new StoredAuthTokens(kv, clock);
  await tokens.refresh();
  return tokens;
}

async function storedKeys(): Promise<Uint8Array | undefined> {
  return (await kv.range({ key: TOKEN_KEYS_KEY })).kvs[0]?.value;
}

test('a token is valid on all servers that share a store, including ones that start later', async () => {
  const [one, other] = await Promise.all([opened(), opened()]);
  const token = await one.issue(ANN);
  expect(await other.check(token)).toEqual(ANN);
  expect(await (await opened()).check(token)).toEqual(ANN);
  expect(await new StoredAuthTokens(kv, clock).check(token)).toBeUndefined();
});

test('a token is valid for a day, while the keys rotate', async () => {
  const [one, other] = [await opened(), await opened()];
  for (let day = 0; day < 4; day++) {
    clock.advance(5 * HOUR_MS);
    const token = await one.issue(ANN);
    for (let hour = 1; hour < 24; hour++) {
      clock.advance(HOUR_MS);
      expect(await other.check(token)).toEqual(ANN);
      expect(await one.check(token)).toEqual(ANN);
      // The keys are read in the background.
      await kv.range({ key: TOKEN_KEYS_KEY });
    }
    clock.advance(HOUR_MS);
    expect(await one.check(token)).toBeUndefined();
  }
});

test('a login stays valid on a new server that cannot store the next keys', async () => {
  const tokens = await opened();
  clock.advance(20 * HOUR_MS);
  const token = await tokens.issue(ANN);
  clock.advance(5 * HOUR_MS);
  const txn = () => Promise.reject(new HoldfastError('no-space', 'the disk is full'));
  const next = new StoredAuthTokens({ ...kv, txn }, clock);
  await expect(next.refresh()).rejects.toMatchObject({ code: 'no-space' });
  expect(await next.check(token)).toEqual(ANN);
  expect(await tokens.check(await next.issue(ANN))).toEqual(ANN);
});

test('a server that could not read the keys accepts the logins of others a second later', async () => {
  const token = await (await opened()).issue(ANN);
  let reads = 0;
  const range: EmbeddedKv['range'] = async (request) => {
    if (++reads === 1) throw new HoldfastError('unavailable', 'etcd elects a leader');
    return kv.range(request);
  };
  const other = new StoredAuthTokens({ ...kv, range }, clock);
  await expect(other.refresh()).rejects.toMatchObject({ code: 'unavailable' });
  clock.advance(999);
  expect(await other.check(token)).toBeUndefined();
  expect(reads).toBe(1);
  clock.advance(1);
  // This call reads the keys in the background.
  await other.check(token);
  await nextTurn();
  expect(await other.check(token)).toEqual(ANN);
  clock.advance(HOUR_MS - 1);
  await other.check(token);
  expect(reads).toBe(2);
});

test('with a copy of the store, no valid token can be signed after a few days', async () => {
  const tokens = await opened();
  const copied = (await storedKeys())!;
  for (let day = 0; day < 3; day++) {
    clock.advance(24 * HOUR_MS);
    await tokens.refresh();
  }
  const copy = await openMemoryKv({ clock: new ManualClock({ wallMs: clock.wall() }) });
  const { sinceMs: _, ...secrets } = JSON.parse(Buffer.from(copied).toString());
  const value = utf8(JSON.stringify({ ...secrets, sinceMs: clock.wall() }));
  await copy.txn({ success: [{ type: 'put', key: TOKEN_KEYS_KEY, value }] });
  const thief = new StoredAuthTokens(copy, clock);
  await thief.refresh();
  expect(await tokens.check(await thief.issue(ANN))).toBeUndefined();
  await copy.close();
});

test('damaged keys are replaced', async () => {
  for (const damaged of ['', '{}', 'null', '{"signing":"eA==","next":1}']) {
    const value = utf8(damaged);
    await kv.txn({ success: [{ type: 'put', key: TOKEN_KEYS_KEY, value }] });
    const token = await (await opened()).issue(ANN);
    expect(await (await opened()).check(token)).toEqual(ANN);
  }
});

test('a login is valid on a server that starts later, until the password changes', async () => {
  await using fixture = await (await ServerFixture.open()).withAccessControl();
  const logins = { ann: await fixture.token('ann'), eve: await fixture.token('eve') };
  const change = { name: 'eve', password: PASSWORDS.eve };
  await (await fixture.as('root')).unary(AuthService.UserChangePassword, change);
  await using server = await serve({ kv: fixture.kv, listen: { port: 0 } });
  const refusal = async (token: string): Promise<string | undefined> => {
    const client = new GrpcClient({ port: server.port, metadata: [['token', token]] });
    const denial = await refusedCall(client, KVService.Range, { key: utf8('a') });
    client.destroy();
    return denial?.message;
  };
  expect(await refusal(logins.ann)).toBeUndefined();
  expect(await refusal(logins.eve)).toBe('etcdserver: invalid auth token');
});

test('a store without access control has no keys', async () => {
  await using _server = await serve({ kv, listen: { port: 0 } });
  expect(await storedKeys()).toBeUndefined();
});

test('keys that were read while access control was off sign no login later', async () => {
  await using fixture = await (await ServerFixture.open()).withAccessControl();
  const earlier = await fixture.token('root');
  const thief = new StoredAuthTokens(fixture.kv, systemClock);
  await thief.refresh();
  const refusal = async (token: string): Promise<string | undefined> => {
    const client = fixture.client({ metadata: [['token', token]] });
    return (await refusedCall(client, KVService.Range, { key: utf8('a') }))?.message;
  };
  const { state } = fixture.server.backend.access;
  const forged = await thief.issue({ user: 'root', revision: state.revision });
  expect(await refusal(forged)).toBeUndefined();
  const future = await thief.issue({ user: 'root', revision: state.revision + 1 });
  expect(await refusal(future)).toBe('etcdserver: invalid auth token');

  await (await fixture.as('root')).unary(AuthService.AuthDisable, {});
  await fixture.client().unary(AuthService.AuthEnable, {});
  for (const token of [earlier, forged, future]) {
    expect(await refusal(token)).toBe('etcdserver: invalid auth token');
  }
  expect(await refusal(await fixture.token('root'))).toBeUndefined();
});

test.each([
  ['short requests', KVService.Put, { key: utf8('a') }],
  ['long requests', KVService.Put, { key: utf8('a'), value: new Uint8Array(100_000) }],
  ['streams', WatchService.Watch, { createRequest: { key: utf8('a') } }],
])('the token of another server is verified once for many %s', async (_name, method, request) => {
  await using first = await ServerFixture.openWithAccessControl();
  await using second = await ServerFixture.open({ kv: first.kv });
  const token = await first.token('ann');
  const verify = vi.spyOn(crypto.subtle, 'verify');
  onTestFinished(() => verify.mockRestore());
  const client = second.client({ metadata: [['token', token]] });
  const refusals = await Promise.all(
    Array.from({ length: 20 }, () => refusedCall(client, method, request)),
  );
  expect(refusals.filter(Boolean)).toEqual([]);
  expect(verify).toHaveBeenCalledOnce();
  const forger = second.client({ metadata: [['token', token.replace(/[^.]+$/, 'A'.repeat(43))]] });
  expect((await refusedCall(forger, method, request))?.message).toContain('invalid auth token');
});

test('a call continues after its token is verified, even though its connection is idle', async () => {
  await using first = await ServerFixture.openWithAccessControl();
  await using second = await ServerFixture.open({ kv: first.kv });
  const client = second.client();
  // The frames with which a connection begins would wake the call.
  await client.unary(AuthService.Authenticate, { name: 'eve', password: PASSWORDS.eve });
  client.setMetadata([['token', await first.token('ann')]]);
  await client.unary(KVService.Range, { key: utf8('a') }, { deadlineMs: 5_000 });
});
