/** Tests watches on real etcd with broken connections and slow readers. */

import { connect, type EtcdOptions } from 'holdfast';
import { text, utf8 } from 'holdfast/internal';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { type Etcd, etcdctl, etcdUrl, startEtcd } from '#support/servers/etcd.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { openKv, putKey } from '../../test/kv/helpers.ts';
import { etcdBackend } from '../backend/backend.ts';
import type { Kv } from '../kv/contract.ts';
import { prefixRange } from '../kv/range.ts';
import type { WatchBatch } from '../kv/watch.ts';

type Watch = AsyncIterator<WatchBatch>;

/** Watches a prefix, and resolves once etcd has confirmed the watch. */
async function startWatch(
  kv: Kv,
  prefix: string,
  { startRevision = 0, signal = new AbortController().signal } = {},
): Promise<Watch> {
  const request = { ...prefixRange(utf8(prefix)), startRevision };
  const watch = kv.watch(request, signal)[Symbol.asyncIterator]();
  expect((await watch.next()).value.events).toEqual([]);
  return watch;
}

/** Reads from a watch until it has reported at least `count` keys. */
async function collect(watch: Watch, count: number): Promise<string[]> {
  const keys: string[] = [];
  while (keys.length < count) {
    const { header, events } = (await watch.next()).value as WatchBatch;
    expect(header.revision).toBe(events.at(-1)?.kv.modRevision);
    keys.push(...events.map(({ kv }) => text(kv.key)));
  }
  return keys;
}

function namesUnder(prefix: string, length: number): string[] {
  return Array.from({ length }, (_, i) => `${prefix}${i}`);
}

describe.skipIf(!installed('etcd', 'etcdctl'))('a watch', () => {
  let etcd: Etcd;
  let direct: Kv;

  beforeAll(async () => {
    etcd = await startEtcd();
    direct = await openKv(etcdUrl(etcd));
  });

  afterAll(async () => {
    await direct?.close();
    await etcd?.stop();
  });

  async function connectThroughProxy(options?: EtcdOptions) {
    const proxy = await startProxy(etcd.port);
    const kv = await openKv(`etcd://127.0.0.1:${proxy.port}`, options);
    onTestFinished(() => kv.close().then(() => proxy.close()));
    const whileDisconnected = async (action: () => Promise<unknown>): Promise<void> => {
      proxy.target = undefined;
      proxy.cut();
      await action();
      proxy.target = etcd.port;
    };
    return { kv, proxy, whileDisconnected };
  }

  async function putAll(names: readonly string[], value = ''): Promise<void> {
    for (let at = 0; at < names.length; at += 100) {
      await Promise.all(names.slice(at, at + 100).map((name) => putKey(direct, name, value)));
    }
  }

  it('reports every change exactly once while its connection keeps breaking', async () => {
    const { kv, proxy } = await connectThroughProxy();
    const names = namesUnder('cut/', 300);
    const reported = collect(await startWatch(kv, 'cut/'), names.length);
    for (const [i, name] of names.entries()) {
      await putKey(direct, name);
      if (i % 50 === 25) proxy.cut();
    }
    expect(await reported).toEqual(names);
  });

  it("doesn't report changes from before it started", async () => {
    await putKey(direct, 'start/before');
    const watch = await startWatch(direct, 'start/');
    await putKey(direct, 'start/after');
    expect(await collect(watch, 1)).toEqual(['start/after']);
  });

  it('fails if etcd compacts a change that it missed while disconnected', async () => {
    const { kv, whileDisconnected } = await connectThroughProxy();
    const watch = await startWatch(kv, 'away/');
    await whileDisconnected(async () => {
      await putKey(direct, 'away/1');
      etcdctl(etcd, 'compact', String(await putKey(direct, 'away/2')));
    });
    await expect(watch.next()).rejects.toMatchObject({ code: 'compacted' });
  });

  it('fails if a new epoch started while it was disconnected', async () => {
    const { kv, whileDisconnected } = await connectThroughProxy();
    const watch = await startWatch(kv, 'epoch/');
    await whileDisconnected(async () => {
      await direct.raiseEpoch(1);
      await putKey(direct, 'epoch/1');
    });
    await expect(watch.next()).rejects.toMatchObject({ code: 'compacted' });
  });

  it('fails without affecting other watches if its reader falls too far behind', async () => {
    const { kv } = await connectThroughProxy({ watchBytesMax: 20_000 });
    const [slow, other] = [await startWatch(kv, 'slow/'), await startWatch(kv, 'other/')];
    await putAll(namesUnder('slow/', 200), 'x'.repeat(1_000));
    await putKey(direct, 'other/large', 'x'.repeat(100_000));
    expect(await collect(other, 1)).toEqual(['other/large']);
    await expect(slow.next()).rejects.toMatchObject({ code: 'compacted' });
  });

  it("receives a response that's larger than gRPC's default limit of 4 MiB", async () => {
    const startRevision = await putKey(direct, 'big');
    const names = namesUnder('big/', 6);
    for (const name of names) await putKey(direct, name, 'x'.repeat(900_000));
    expect(await collect(await startWatch(direct, 'big/', { startRevision }), 6)).toEqual(names);
  });

  it('reports the revision of the last event in each batch while it catches up', async () => {
    const startRevision = await putKey(direct, 'late');
    await putAll(namesUnder('late/', 2_500));
    const watch = await startWatch(direct, 'late/', { startRevision });
    expect(await collect(watch, 2_500)).toHaveLength(2_500);
  });

  it('shares a stream with other watches, and only gets its own events', async () => {
    const { kv, proxy } = await connectThroughProxy();
    const names = namesUnder('many/', 50).map((name) => `${name}/`);
    const watches = await Promise.all(names.map((name) => startWatch(kv, name)));
    proxy.cut();
    await putAll(names);
    const reported = await Promise.all(watches.map((watch) => collect(watch, 1)));
    expect(reported).toEqual(names.map((name) => [name]));
  });

  it('resumes if another watch started while the stream was down', async () => {
    const { kv, proxy } = await connectThroughProxy();
    const first = await startWatch(kv, 'first/');
    proxy.cut();
    await putKey(direct, 'first/missed');
    const second = await startWatch(kv, 'second/');
    await putAll(['second/new']);
    expect([await collect(first, 1), await collect(second, 1)]).toEqual([
      ['first/missed'],
      ['second/new'],
    ]);
  });

  it('throws when its signal aborts or the client closes', async () => {
    const { kv } = await connectThroughProxy();
    const aborting = new AbortController();
    const [aborted, closed] = [await startWatch(kv, 'a/', aborting), await startWatch(kv, 'b/')];
    const next = aborted.next();
    aborting.abort();
    await expect(next).rejects.toMatchObject({ code: 'cancelled' });
    await kv.close();
    await expect(closed.next()).rejects.toMatchObject({ code: 'closed' });
  });

  it.each([
    { missed: 'its changes', compacts: false },
    { missed: 'changes that were compacted', compacts: true },
  ])('lets a view catch up after a disconnect in which it missed $missed', async ({ compacts }) => {
    const { kv, whileDisconnected } = await connectThroughProxy();
    await using locks = await connect(etcdBackend(kv), { log: () => {} });
    await using view = locks.view(`view-${compacts}/`);
    await view.refresh();
    await whileDisconnected(async () => {
      await putAll(namesUnder(`view-${compacts}/`, 2_500));
      if (compacts) etcdctl(etcd, 'compact', String(await putKey(direct, 'unrelated')));
    });
    await expect.poll(() => view.size, { timeout: 20_000 }).toBe(2_500);
  });
});
