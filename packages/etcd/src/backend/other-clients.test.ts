/** Tests that our lock requests share a queue correctly with other etcd clients. */

import { expect, test } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { withStore } from '../../../holdfast/src/testing/backend/test-store.ts';
import { createFakeKv } from '../../test/kv/fake-kv.ts';
import { leaseHex } from '../kv/lease.ts';
import { prefixRange } from '../kv/range.ts';
import { tokenAt } from '../kv/token.ts';
import { etcdBackend } from './backend.ts';
import { read } from './data/store.ts';

async function setUp() {
  const kv = createFakeKv();
  const backend = etcdBackend(kv);
  return {
    kv,
    fixture: { backend, namespace: 'app/', ttlMs: 1_000, dispose: () => backend.close() },
  };
}

test("a lock's token is the create revision of its etcd key", async () => {
  const { kv, fixture } = await setUp();
  await withStore(fixture, async (store) => {
    const { token, session } = await store.request(store.a);
    const { kvs, header } = await read((request) => kv.txn(request), prefixRange(utf8('app/a/')));
    expect(
      kvs.map(({ lease, createRevision }) => [leaseHex(lease), tokenAt(header, createRevision)]),
    ).toEqual([[session.id, token]]);
  });
});

test('a lock request waits until the holders and waiters from other etcd clients are gone', async () => {
  const { kv, fixture } = await setUp();
  const requestAsEtcdctl = async (): Promise<bigint> => {
    const { id } = await kv.grantLease({ ttlMs: 60_000 });
    await kv.txn({ success: [{ type: 'put', key: utf8(`app/a/${leaseHex(id)}`), lease: id }] });
    return id;
  };
  await withStore(fixture, async (store) => {
    const [holder, waiter] = [await requestAsEtcdctl(), await requestAsEtcdctl()];
    const own = await store.request(store.a);
    await kv.revokeLease(waiter);
    await store.advance(50);
    expect(own.session.notices).toEqual([]);
    await kv.revokeLease(holder);
    await store.held(own);
  });
});
