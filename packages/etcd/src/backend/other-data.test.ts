/** Tests locks whose name is also a key prefix for unrelated data. */

import { expect, it, onTestFinished } from 'vitest';
import { clockWithoutTimeouts } from '#support/waiting.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { LockClient, type LockClientOptions } from '../../../holdfast/src/client/client.ts';
import { createFakeKv } from '../../test/kv/fake-kv.ts';
import { readKeys } from '../../test/kv/helpers.ts';
import { KvWrapper } from '../../test/kv/kv-wrapper.ts';
import type { Kv } from '../kv/contract.ts';
import type { KeyValue, OperationResult } from '../kv/transaction.ts';
import { etcdBackend } from './backend.ts';
import { parseSessionId } from './data/keys.ts';

/** A `Kv` that counts how many bytes of values it returns. */
class CountingKv extends KvWrapper {
  bytes = 0;
  /** Whether to report every lease as 0 in a `keysOnly` read, as etcd 3.7 does. */
  hidesLeasesOfKeys = false;
  override txn: Kv['txn'] = async (...given) => {
    const response = await this.inner.txn(...given);
    for (const result of response.results) this.#countResult(result);
    const [[operation] = [], [result]] = [given[0].success, response.results];
    const isHidden = this.hidesLeasesOfKeys && operation?.type === 'range' && operation.keysOnly;
    if (!isHidden || result?.type !== 'range') return response;
    const kvs = result.kvs.map((kv) => ({ ...kv, lease: 0n }));
    return { ...response, results: [{ ...result, kvs }] };
  };

  #countResult(result: OperationResult): void {
    if (result.type === 'range') this.#count(result.kvs);
    if (result.type === 'txn') for (const each of result.results) this.#countResult(each);
  }

  #count(kvs: readonly KeyValue[]): void {
    for (const { value } of kvs) this.bytes += value.length;
  }
}

async function setUp(options: LockClientOptions = {}) {
  const kv = new CountingKv(createFakeKv());
  const connect = (holder: string): LockClient => {
    const client = new LockClient(etcdBackend(kv), { ...options, holder });
    onTestFinished(() => client.close());
    return client;
  };
  onTestFinished(() => kv.close());
  return { kv, connect };
}

it("an unrelated key with a lease doesn't count as a lock holder", async () => {
  const { kv, connect } = await setUp();
  const other = connect('b');
  const { id: lease } = await kv.grantLease({ ttlMs: 60_000 });
  const key = 'services/api-1';
  await kv.txn({ success: [{ type: 'put', key: utf8(key), lease }] });
  expect((await other.inspect('services')).holder).toBeUndefined();
  expect(await other.election('services').leader()).toBeUndefined();
  expect(await other.forceRelease('services', { reason: 'test' })).toBe(false);
  await other.withLock('services', () => {}, { waitTimeout: 0 });
  expect(await readKeys(kv, key)).toHaveLength(1);
});

it("a holder's own data under its lock's prefix doesn't block the next holder, even if it uses the same lease", async () => {
  const { kv, connect } = await setUp();
  const [locks, other] = [connect('a'), connect('b')];
  await locks.withLock('orders/42', async ({ session }) => {
    await kv.txn({
      success: [
        { type: 'put', key: utf8('orders/42/status'), lease: parseSessionId(session.id).lease },
      ],
    });
  });
  await other.withLock('orders/42', () => {}, { waitTimeout: 0 });
});

it("locking doesn't read all the values of unrelated keys under the lock's name", async () => {
  const { kv, connect } = await setUp();
  const value = new Uint8Array(1_000);
  for (let i = 0; i < 50; i++) {
    const put = (_: unknown, j: number) =>
      ({ type: 'put', key: utf8(`orders/${i}x${j}`), value }) as const;
    await kv.txn({ success: Array.from({ length: 100 }, put) });
  }
  const [locks, other] = [connect('a'), connect('b')];
  kv.bytes = 0;
  const grant = await locks.acquire('orders');
  const waiting = other.acquire('orders');
  await expect.poll(async () => (await locks.inspect('orders')).waiters.length).toBe(1);
  await grant.release();
  await (await waiting).release();
  expect(kv.bytes).toBeLessThan(1_000_000);
});

it('finds the holder among many keys even if etcd omits leases from a keysOnly read', async () => {
  const { kv, connect } = await setUp();
  kv.hidesLeasesOfKeys = true;
  const [locks, other] = [connect('a'), connect('b')];
  const { token } = await locks.acquire('orders');
  for (let i = 0; i < 70; i++) await locks.acquire(`orders/${i}`);
  expect(await other.tryAcquire('orders')).toBeUndefined();
  expect((await other.inspect('orders')).holder).toMatchObject({ token });
});

it("inspecting a lock doesn't read all the values of unrelated keys that are named like lock requests", async () => {
  const { kv, connect } = await setUp();
  const value = new Uint8Array(1_000);
  for (let i = 0; i < 1_000; i++) {
    await kv.txn({ success: [{ type: 'put', key: utf8(`orders/${i}`), value }] });
  }
  kv.bytes = 0;
  expect((await connect('a').inspect('orders')).holder).toBeUndefined();
  expect(kv.bytes).toBeLessThan(200_000);
});

it('a non-waiting acquire succeeds when its prefix has thousands of unrelated keys', async () => {
  // On a busy machine, reading thousands of keys would exceed the timeout for a non-waiting
  // acquire.
  const { kv, connect } = await setUp({ clock: clockWithoutTimeouts });
  for (let i = 0; i < 110; i++) {
    const put = (_: unknown, j: number) =>
      ({ type: 'put', key: utf8(`orders/${i}x${j}`) }) as const;
    await kv.txn({ success: Array.from({ length: 100 }, put) });
  }
  expect(await connect('a').tryAcquire('orders')).toBeDefined();
  expect(await connect('b').tryAcquire('orders')).toBeUndefined();
});
