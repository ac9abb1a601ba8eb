/**
 * Tests what happens if the epoch number is raised, the server pauses, or the lease expires partway
 * through signing.
 */
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { equalBytes, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { SIGNED_TOKEN_LIFE_MS_MAX } from '../../../../holdfast/src/model/signed-token.ts';
import { KvWrapper } from '../../../test/kv/kv-wrapper.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { SIGNING_KEYS_KEY } from '../../kv/model/own-keys.ts';
import { StoredAuthTokens } from '../access/stored-tokens.ts';
import { Backend } from '../backend.ts';
import type { Call } from '../call.ts';
import { type SigningResult, signToken } from './sign-token.ts';

const call: Call = {
  identity: { user: undefined },
  address: '127.0.0.1',
  signal: new AbortController().signal,
  connection: {},
  queueKey: { group: '', member: {} },
  countAnswerBytes: () => {},
  countBytesUntilEnd: () => true,
  header: () => undefined,
};

/** Runs `interrupt` between reading the lock request and reading the keys. */
class InterruptedKv extends KvWrapper {
  interrupt: () => Promise<unknown> = async () => {};
  /** The most keys that a range of a transaction returned. */
  mostKeys = 0;
  /** The bytes of all values that transactions returned. */
  valueBytes = 0;

  override async txn(...request: Parameters<Kv['txn']>): ReturnType<Kv['txn']> {
    const result = await super.txn(...request);
    for (const part of result.results) {
      if (part.type !== 'range') continue;
      this.mostKeys = Math.max(this.mostKeys, part.kvs.length);
      for (const { value } of part.kvs) this.valueBytes += value.length;
    }
    return result;
  }

  override async range(...request: Parameters<Kv['range']>): ReturnType<Kv['range']> {
    if (equalBytes(request[0].key, SIGNING_KEYS_KEY)) await this.interrupt();
    return super.range(...request);
  }
}

let clock: ManualClock;
let kv: InterruptedKv;
let backend: Backend;

beforeEach(async () => {
  clock = new ManualClock();
  kv = new InterruptedKv(await openMemoryKv({ clock }));
  const tokens = new StoredAuthTokens(kv, clock);
  const options = { name: 'test', clientUrls: () => [], tokens };
  backend = await Backend.open({ kv, clock, ...options });
});

afterEach(() => kv.close());

/** Adds a lock request with a new lease. The first lock request under a name is the holder's. */
async function requestLock(
  name: string,
  ttlMs = 30_000,
): Promise<{ key: Uint8Array; lease: bigint }> {
  const { id } = await kv.grantLease({ ttlMs });
  const key = utf8(`${name}/${id.toString(16)}`);
  await kv.txn({ success: [{ type: 'put', key, lease: id }] });
  return { key, lease: id };
}

const signedToken = (own: { key: Uint8Array; lease: bigint }, token = 0): Promise<SigningResult> =>
  signToken(backend, { ...own, token }, call);

describe('a signed token', () => {
  test('made while the epoch number is raised keeps its token, and has the key of the new epoch', async () => {
    const own = await requestLock('orders/42');
    const { claims: before } = await signedToken(own);
    let raises = 0;
    kv.interrupt = async () => {
      if (raises++ === 0) await kv.raiseEpoch(1);
    };
    const { claims, signed: text } = await signedToken(own);
    expect(claims.token).toBe(before.token);
    expect((await backend.signingKeys.signer()).epochNumber).toBe(1);
    expect((await backend.signingKeys.signer()).keyId).toBe(text.split('.')[1]);
  });

  test('is made for the holder of a lock whose name begins the keys of older data', async () => {
    await kv.txn({ success: [{ type: 'put', key: utf8('orders/42') }] });
    const { claims } = await signedToken(await requestLock('orders'));
    expect(claims.resource).toBe('orders');
  });

  test('does not live longer when the server pauses before it signs', async () => {
    const own = await requestLock('orders/42');
    await signedToken(own);
    const askedAtMs = clock.wall();
    kv.interrupt = async () => clock.skip(3_600_000);
    const { claims, validMs } = await signedToken(own);
    expect(validMs).toBe(30_000);
    expect(claims.expiresAtMs).toBe(askedAtMs + 30_000);
  });

  test('expires with its lease, and never later than guards allow', async () => {
    const short = await requestLock('short', 10_000);
    const long = await requestLock('long', 86_400_000);
    clock.advance(4_000);
    expect((await signedToken(short)).validMs).toBe(6_000);
    expect((await signedToken(long)).validMs).toBe(SIGNED_TOKEN_LIFE_MS_MAX);
    clock.advance(6_000);
    // The expired lease deletes the lock request, perhaps a moment later.
    await expect(signedToken(short)).rejects.toMatchObject({
      code: expect.stringMatching(/^(lease-not-found|lock-lost)$/),
    });
  });

  test('is only for the holder, even when many older locks share its prefix', async () => {
    for (let at = 0; at < 20; at++) await requestLock(`a/${at}`);
    const holder = await requestLock('a');
    const waiter = await requestLock('a');
    expect((await signedToken(holder)).claims.resource).toBe('a');
    await expect(signedToken(waiter)).rejects.toMatchObject({ code: 'lock-lost' });
    await kv.revokeLease(holder.lease);
    expect((await signedToken(waiter)).claims.resource).toBe('a');
  });

  test('reads a limited number of keys at once, however many locks share its prefix', async () => {
    for (let page = 0; page < 50; page++) {
      const puts = Array.from({ length: 100 }, (_, at) => utf8(`a/${page}/${at}`));
      await kv.txn({ success: puts.map((key) => ({ type: 'put', key })) });
    }
    const [holder, waiter] = [await requestLock('a'), await requestLock('a')];
    expect((await signedToken(holder)).claims.resource).toBe('a');
    await expect(signedToken(waiter)).rejects.toMatchObject({ code: 'lock-lost' });
    expect(kv.mostKeys).toBe(4_096);
  });

  test('reads no values of the other keys that a client has put into the line', async () => {
    const holder = await requestLock('a');
    const value = new Uint8Array(10_000);
    for (let i = 1; i <= 200; i++) {
      const key = utf8(`a/${i.toString(16)}`);
      await kv.txn({ success: [{ type: 'put', key, value, lease: holder.lease }] });
    }
    await signedToken(holder);
    expect(kv.valueBytes).toBeLessThan(value.length);
  });

  test('refuses names that are not valid UTF-8 or are too long', async () => {
    const { id } = await kv.grantLease({ ttlMs: 30_000 });
    const tail = [...utf8(`/${id.toString(16)}`)];
    for (const name of [[0xff], [0xef, 0xbb, 0xbf, 0x61], [0xc3], [0xed, 0xa0, 0x80]]) {
      const key = Uint8Array.from([...name, ...tail]);
      await kv.txn({ success: [{ type: 'put', key, lease: id }] });
      await expect(signedToken({ key, lease: id })).rejects.toMatchObject({
        code: 'invalid-argument',
      });
    }
    const long = await requestLock('x'.repeat(513));
    await expect(signedToken(long)).rejects.toMatchObject({ code: 'invalid-argument' });
  });
});
