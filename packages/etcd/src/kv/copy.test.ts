import { describe, expect, test, vi } from 'vitest';
import { installed } from '../../../../test/support/servers/daemon.ts';
import { startEtcd } from '../../../../test/support/servers/etcd.ts';
import { eventually } from '../../../../test/support/waiting.ts';
import { text, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { connect, type LockClient } from '../../../holdfast/src/client/client.ts';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import { etcdBackend } from '../backend/backend.ts';
import type { Kv } from './contract.ts';
import { type Copied, copy } from './copy.ts';
import { open as openEtcd } from './etcd/open.ts';
import { openMemoryKv } from './memory/kv.ts';
import { prefixRange } from './model/range.ts';
import type { PutOperation } from './model/transaction.ts';

const everything = prefixRange(utf8(''));

/** Keys in the order of their creation, with what a copy keeps. */
async function contents(kv: Kv): Promise<unknown> {
  const { kvs } = await kv.range({ ...everything, sortTarget: 'create' });
  return kvs.map(({ key, value, lease }) => [text(key), text(value), lease]);
}

/** Puts of keys with four bytes. */
function puts(count: number, valueBytes: number): PutOperation[] {
  const value = new Uint8Array(valueBytes);
  return Array.from({ length: count }, (_, i) => ({
    type: 'put',
    key: utf8(`${1_000 + i}`),
    value,
  }));
}

describe('copy', () => {
  test('keeps keys, values, leases and the order of creation, and raises the epoch number', async () => {
    const [from, to] = [await openMemoryKv(), await openMemoryKv()];
    const { id } = await from.grantLease({ ttlMs: 60_000 });
    const names = ['z', 'b', 'y', 'a'];
    for (const name of names) {
      await from.txn({ success: [{ type: 'put', key: utf8(name), value: utf8(name), lease: id }] });
    }
    await from.txn({
      success: ['p', 'o'].map((name) => ({ type: 'put', key: utf8(name), value: utf8(name) })),
    });
    await from.raiseEpoch(4);
    const copied = await copy(from, to);
    expect(await contents(to)).toEqual(await contents(from));
    expect(copied).toMatchObject({
      keys: 6,
      leases: 1,
      source: { epochNumber: 4 },
      target: { epochNumber: 5 },
    });
    const { kvs } = await to.range({ ...everything, sortTarget: 'create' });
    expect(kvs[4]!.createRevision).toBe(kvs[5]!.createRevision);
    expect((await to.leaseInfo(id, { keys: true })).keys).toHaveLength(4);
    await Promise.all([from.close(), to.close()]);
  });

  test('refuses a target that holds keys, unless it is allowed', async () => {
    const [from, to] = [await openMemoryKv(), await openMemoryKv()];
    await from.txn({ success: [{ type: 'put', key: utf8('k'), value: utf8('new') }] });
    await to.txn({ success: [{ type: 'put', key: utf8('k'), value: utf8('old') }] });
    await expect(copy(from, to)).rejects.toMatchObject({ code: 'invalid-argument' });
    expect((await to.status()).header.epochNumber).toBe(0);
    await copy(from, to, { intoNonEmpty: true });
    expect(await contents(to)).toEqual([['k', 'new', 0n]]);
    await Promise.all([from.close(), to.close()]);
  });

  test('says so when the source changes while it is copied', async () => {
    const [from, to] = [await openMemoryKv(), await openMemoryKv()];
    const write = (key: string): Promise<unknown> =>
      from.txn({ success: [{ type: 'put', key: utf8(key) }] });
    await write('a');
    const txn = to.txn.bind(to);
    vi.spyOn(to, 'txn').mockImplementationOnce(async (...call) => {
      await write('b');
      return txn(...call);
    });
    await expect(copy(from, to)).rejects.toMatchObject({ code: 'conflict', outcome: 'unknown' });
    await Promise.all([from.close(), to.close()]);
  });

  test('reads a source of several pages, and omits and repeats no key', async () => {
    await using from = await openMemoryKv({ operationsMax: 501 });
    await using to = await openMemoryKv();
    await from.txn({ success: puts(501, 0) });
    expect(await copy(from, to)).toMatchObject({ keys: 501 });
    expect((await to.range({ ...everything, countOnly: true })).count).toBe(501);
  });

  test.each([
    { limits: { operationsMax: 2 }, parts: [2, 2, 1] },
    { limits: { requestBytesMax: 200 }, parts: [2, 2, 1] },
    { limits: { requestBytesMax: 199 }, parts: [1, 1, 1, 1, 1] },
  ])('splits the keys of one revision for a target with $limits', async ({ limits, parts }) => {
    await using from = await openMemoryKv();
    await using to = await openMemoryKv(limits);
    // Each key has 100 bytes together with its value.
    await from.txn({ success: puts(5, 96) });
    const txn = vi.spyOn(to, 'txn');
    await copy(from, to);
    expect(txn.mock.calls.map(([{ success }]) => success?.length)).toEqual(parts);
    expect(await contents(to)).toEqual(await contents(from));
  });

  test.each([
    { name: 'without keys', keys: 0, result: { keys: 0, leases: 0 } },
    {
      name: 'with a key',
      keys: 1,
      result: {
        code: 'conflict',
        message: expect.stringContaining('a lease expired or was revoked'),
      },
    },
  ])('writes nothing of a lease $name that ends meanwhile', async ({ keys, result }) => {
    await using from = await openMemoryKv({ clock: new ManualClock() });
    await using to = await openMemoryKv();
    const { id } = await from.grantLease({ ttlMs: 60_000 });
    await from.txn({ success: puts(keys, 0).map((put) => ({ ...put, lease: id })) });
    vi.spyOn(from, 'leaseInfo').mockImplementationOnce(async () => {
      await from.revokeLease(id);
      return from.leaseInfo(id);
    });
    expect(await copy(from, to).catch((error: unknown) => error)).toMatchObject(result);
    expect(await contents(to)).toEqual([]);
    expect(await to.operator!.leases()).toEqual([]);
  });

  test('keeps a lease without keys with its full TTL, and fails if the target refuses it', async () => {
    const clock = new ManualClock();
    await using from = await openMemoryKv({ clock });
    await using to = await openMemoryKv({ clock });
    const { id } = await from.grantLease({ ttlMs: 60_000 });
    clock.advance(20_000);
    const refusal = new HoldfastError('no-space', 'the target is full');
    vi.spyOn(to, 'grantLease').mockRejectedValueOnce(refusal);
    await expect(copy(from, to)).rejects.toBe(refusal);
    await copy(from, to);
    expect((await to.leaseInfo(id)).remainingTtlMs).toBe(60_000);
  });

  test("fails if the source's epoch number increases during the copy, because its tokens could pass the target's", async () => {
    await using from = await openMemoryKv();
    await using to = await openMemoryKv();
    vi.spyOn(from, 'range').mockImplementationOnce(async (request) => {
      await from.raiseEpoch(7);
      return from.range(request);
    });
    await expect(copy(from, to)).rejects.toMatchObject({ code: 'conflict' });
  });

  test.skipIf(!installed('etcd'))(
    'from etcd to etcd, the epoch number of the target stays raised',
    async () => {
      const servers = [await startEtcd(), await startEtcd()];
      const [from, to] = await Promise.all(
        servers.map(({ port }) => openEtcd(`etcd://127.0.0.1:${port}`)),
      );
      await from!.txn({ success: [{ type: 'put', key: utf8('k') }] });
      await from!.raiseEpoch(4);
      // The target's epoch number key does not count as content.
      await to!.raiseEpoch(2);
      expect(await copy(from!, to!)).toMatchObject({ keys: 1, target: { epochNumber: 5 } });
      const newcomer = await openEtcd(`etcd://127.0.0.1:${servers[1]!.port}`);
      expect((await newcomer.status()).header.epochNumber).toBe(5);
      await Promise.all([from!, to!, newcomer].map((kv) => kv.close()));
      await Promise.all(servers.map((server) => server.stop()));
    },
  );

  test('tokens keep increasing and the queue keeps its order across several stores', async () => {
    const memory = await openMemoryKv();
    const stores = [memory, ...(await Promise.all([1, 2, 3].map(() => openMemoryKv())))];
    const clients: LockClient[] = [];
    const queue = async (kv: Kv, holder: string): Promise<LockClient> => {
      const client = await connect(etcdBackend(kv), { holder, ttl: 60_000 });
      clients.push(client);
      return client;
    };
    const first = await (await queue(memory, 'first')).acquire('chair');
    for (const holder of ['second', 'third']) {
      const client = await queue(memory, holder);
      client.acquire('chair').catch(() => {});
      const isLast = async () => (await client.inspect('chair')).waiters.at(-1)?.holder === holder;
      await eventually(isLast, 'the waiter');
    }
    const line = await contents(memory);
    const tokens = [first.token];
    const moves: Copied[] = [];
    for (let i = 1; i < stores.length; i++) {
      const [from, to] = [stores[i - 1]!, stores[i]!];
      moves.push(await copy(from, to));
      expect(await contents(to)).toEqual(line);
      const newcomer = await queue(to, `newcomer-${i}`);
      expect(await newcomer.tryAcquire('chair')).toBeUndefined();
      const { kvs } = await to.range({ ...prefixRange(utf8('chair/')), sortTarget: 'create' });
      tokens.push(kvs[0]!.createRevision);
      const other = await newcomer.acquire(`other-${i}`);
      tokens.push(other.token);
      await other.release();
      await newcomer.close();
    }
    expect(tokens).toEqual([...tokens].sort((a, b) => (a < b ? -1 : 1)));
    expect(new Set(tokens).size).toBe(tokens.length);
    expect(moves.map(({ target }) => target.epochNumber)).toEqual([1, 2, 3]);
    await Promise.all(clients.map((client) => client.close().catch(() => {})));
    await Promise.all(stores.map((store) => store.close()));
  });
});
