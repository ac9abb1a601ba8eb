import { createPublicKey, verify } from 'node:crypto';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { text, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import { SIGNED_TOKEN_LIFE_MS_MAX } from '../../../../holdfast/src/model/signed-token.ts';
import { KvWrapper } from '../../../test/kv/kv-wrapper.ts';
import type { EmbeddedKv } from '../../kv/embedded.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { SIGNING_KEYS_KEY } from '../../kv/model/own-keys.ts';
import { SigningKeys } from './keys.ts';

const DAY_MS = 86_400_000;

class FullKv extends KvWrapper {
  override txn(): ReturnType<KvWrapper['txn']> {
    return Promise.reject(new HoldfastError('no-space', 'the disk is full'));
  }
}

let kv: EmbeddedKv;
let clock: ManualClock;
let rotatedTo: string[];

beforeEach(async () => {
  clock = new ManualClock();
  kv = await openMemoryKv({ clock });
  rotatedTo = [];
});

afterEach(() => kv.close());

const server = (at: ManualClock = clock): SigningKeys =>
  new SigningKeys({
    kv,
    clock: at,
    onRotate: (keyId) => rotatedTo.push(keyId),
  });

const record = async (): Promise<string> => {
  const { kvs } = await kv.range({ key: SIGNING_KEYS_KEY });
  return text(kvs[0]?.value ?? new Uint8Array(0));
};
const idsOf = async (keys: SigningKeys): Promise<string[]> =>
  (await keys.published()).map(({ id }) => id);

describe('signing keys', () => {
  test('are made when first needed, and survive a restart', async () => {
    const keys = server();
    expect(await record()).toBe('');
    const { keyId, sign } = await keys.signer();
    const [own] = await keys.published();
    expect(own!.id).toBe(keyId);
    const key = createPublicKey({
      key: { kty: 'OKP', crv: 'Ed25519', x: own!.public },
      format: 'jwk',
    });
    expect(verify(null, utf8('words'), key, sign(utf8('words')))).toBe(true);
    expect((await server().signer()).keyId).toBe(keyId);
    expect(rotatedTo).toEqual([keyId]);
  });

  test('are the same for all servers that start at once', async () => {
    const ids = await Promise.all(
      Array.from({ length: 8 }, async () => (await server().signer()).keyId),
    );
    expect(new Set(ids).size).toBe(1);
  });

  test('rotate when due, to a key that was published before', async () => {
    const keys = server();
    const [first, second] = await idsOf(keys);
    clock.advance(30 * DAY_MS - 1);
    expect((await keys.signer()).keyId).toBe(first);
    clock.advance(1);
    expect((await keys.signer()).keyId).toBe(second);
    expect((await idsOf(keys)).slice(0, 3)).toEqual([second, expect.any(String), first]);
  });

  test('rotate once when several servers find them due', async () => {
    const [a, b, c] = [server(), server(), server()];
    await a.signer();
    clock.advance(30 * DAY_MS);
    const ids = await Promise.all([a, b, c].map(async (keys) => (await keys.signer()).keyId));
    expect(new Set(ids).size).toBe(1);
    expect(await idsOf(a)).toHaveLength(3);
  });

  test('stay published until every token they signed has expired, but lose their secret at once', async () => {
    const keys = server();
    const first = (await keys.signer()).keyId;
    const { secret } = JSON.parse(await record()).signing;
    await keys.rotate(false);
    expect(await record()).not.toContain(secret);
    expect(await record()).toContain(first);
    clock.advance(SIGNED_TOKEN_LIFE_MS_MAX);
    expect(await idsOf(keys)).toContain(first);
    clock.advance(DAY_MS);
    expect(await idsOf(keys)).not.toContain(first);
    await keys.rotate(false);
    expect(await record()).not.toContain(first);
  });

  test('rotated by one server are used by the others for their next signed token', async () => {
    const [a, b] = [server(), server()];
    const first = (await b.signer()).keyId;
    const { signing } = await a.rotate(false);
    const { keyId } = await b.signer();
    expect(keyId).toBe(signing.id);
    expect(keyId).not.toBe(first);
  });

  test('are no longer published once discarded, including the next key', async () => {
    const keys = server();
    const before = await idsOf(keys);
    await keys.rotate(true);
    const after = await idsOf(keys);
    expect(after).toHaveLength(2);
    expect(after.filter((id) => before.includes(id))).toEqual([]);
  });

  test('sign tokens for one epoch only, so a restored copy uses different keys than the original', async () => {
    const keys = server();
    const before = await idsOf(keys);
    await kv.raiseEpoch(1);
    const { keyId, epochNumber } = await keys.signer();
    expect(epochNumber).toBe(1);
    // A backup may hold the secret of the next key.
    expect(before).not.toContain(keyId);
    expect(await idsOf(keys)).toContain(before[0]);
    expect(await idsOf(keys)).not.toContain(before[1]);
  });

  test('are neither rotated nor hidden by a server whose clock is behind', async () => {
    const behind = new ManualClock({ wallMs: clock.wall() - 90 * DAY_MS });
    const first = (await server().signer()).keyId;
    expect((await server(behind).signer()).keyId).toBe(first);
    expect(await idsOf(server(behind))).toContain(first);
  });

  test('keep signing when due while the disk is full, but not in another epoch', async () => {
    const first = (await server().signer()).keyId;
    const full = new SigningKeys({
      kv: new FullKv(kv),
      clock,
      onRotate: () => {},
    });
    clock.advance(31 * DAY_MS);
    expect((await full.signer()).keyId).toBe(first);
    await kv.raiseEpoch(1);
    await expect(full.signer()).rejects.toMatchObject({ code: 'no-space' });
  });

  test('keep their record small however often they rotate', async () => {
    const keys = server();
    for (let at = 0; at < 150; at++) await keys.rotate(false);
    expect((await keys.published()).length).toBeLessThan(110);
  });
});

describe('a damaged record of signing keys', () => {
  const DAMAGED = [
    ...['', 'null', '[]', '{}', '{"signing":1}', 'x'],
    '{"signing":{"id":"a","public":"x"},"next":{},"retired":[],"epoch":0,"sinceMs":0}',
    '{"signing":{"id":"a","public":"x","secret":"y"},"next":{"id":"b","public":"x","secret":"y"},"retired":[],"epoch":0}',
  ];

  test.each(DAMAGED)('is refused and left as it is: %j', async (value) => {
    await kv.txn({ success: [{ type: 'put', key: SIGNING_KEYS_KEY, value: utf8(value) }] });
    const keys = server();
    await expect(keys.signer()).rejects.toMatchObject({ code: 'corrupt' });
    await expect(keys.published()).rejects.toMatchObject({ code: 'corrupt' });
    await expect(keys.rotate(false)).rejects.toMatchObject({ code: 'corrupt' });
    expect(await record()).toBe(value);
    // An operator repairs the record by discarding the keys.
    await keys.rotate(true);
    await keys.signer();
  });

  test('with an invalid key is refused when it has to sign', async () => {
    const value = utf8(
      JSON.stringify({
        signing: { id: 'a', public: 'x', secret: 'y' },
        next: { id: 'b', public: 'x', secret: 'y' },
        retired: [],
        epochNumber: 0,
        sinceMs: clock.wall(),
      }),
    );
    await kv.txn({ success: [{ type: 'put', key: SIGNING_KEYS_KEY, value }] });
    await expect(server().signer()).rejects.toMatchObject({ code: 'corrupt' });
  });
});
