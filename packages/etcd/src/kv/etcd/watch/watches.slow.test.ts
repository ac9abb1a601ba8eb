/** Tests watches on real etcd with broken connections and slow readers. */

import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { installed } from '../../../../../../test/support/servers/daemon.ts';
import { type Etcd, startEtcd } from '../../../../../../test/support/servers/etcd.ts';
import { startProxy, type TcpProxy } from '../../../../../../test/support/servers/proxy.ts';
import { text, utf8 } from '../../../../../holdfast/src/base/bytes.ts';
import { deferred } from '../../../../../holdfast/src/base/deferred.ts';
import { connect } from '../../../../../holdfast/src/client/client.ts';
import { ServerFixture } from '../../../../test/security/server-fixture.ts';
import { etcdBackend } from '../../../backend/backend.ts';
import type { Kv } from '../../contract.ts';
import { prefixRange } from '../../model/range.ts';
import { QueueMemory } from '../../model/watch/queue.ts';
import type { Watch } from '../../model/watch/watch.ts';
import { Channel } from '../channel.ts';
import type { EtcdOptions } from '../config.ts';
import { EpochRequests } from '../epoch/requests.ts';
import { open } from '../open.ts';
import { progressOvertakesEvents } from '../versions.ts';
import { EtcdWatch } from './watch.ts';

it('a watch continues after the last progress notification', () => {
  const ignore = (): void => {};
  const memory = new QueueMemory(0);
  const owner = { create: ignore, cancel: ignore, readerEnded: ignore, progress: ignore, memory };
  const watch = new EtcdWatch({ key: utf8('quiet') }, owner);
  expect(watch.requestFromHere().startRevision).toBe(0);
  watch.wasCreated({ revision: 4, epochNumber: 0 });
  watch.receive({ header: { revision: 9, epochNumber: 0 }, events: [] });
  expect(watch.requestFromHere().startRevision).toBe(10);
});

it('progress on a new stream does not move a watch that is not resumed yet', async () => {
  await using fixture = await ServerFixture.open();
  const proxy = await startProxy(fixture.server.port);
  onTestFinished(() => proxy.close());
  await using kv = await open(`etcd://127.0.0.1:${proxy.port}`);
  const mayResume = deferred<void>();
  const { readEnd } = EpochRequests.prototype;
  using resuming = vi.spyOn(EpochRequests.prototype, 'readEnd');
  resuming.mockImplementation(function (this: EpochRequests, ...args) {
    return mayResume.promise.then(() => readEnd.apply(this, args));
  });
  const resumed = kv.watch({ key: utf8('missed') });
  await resumed.created;
  proxy.cut();
  await fixture.kv.txn({ success: [{ type: 'put', key: utf8('missed') }] });
  await expect.poll(() => resuming.mock.calls.length, { timeout: 15_000 }).toBeGreaterThan(0);
  const other = kv.watch({ key: utf8('other') });
  await other.created;

  other.requestProgress();
  resumed.requestProgress();
  await other[Symbol.asyncIterator]().next();
  mayResume.resolve();

  const { value } = await resumed[Symbol.asyncIterator]().next();
  expect(value.events).toHaveLength(1);
});

describe.skipIf(!installed('etcd'))('with a real etcd', () => {
  let server: Etcd;
  let proxy: TcpProxy;
  let direct: Kv;
  const stores: Kv[] = [];

  beforeAll(async () => {
    server = await startEtcd();
    direct = await open(`etcd://127.0.0.1:${server.port}`);
    proxy = await startProxy(server.port);
  });

  afterEach(async () => {
    for (const kv of stores.splice(0)) await kv.close();
    proxy.target = server.port;
  });

  afterAll(async () => {
    await direct?.close();
    await proxy?.close();
    await server?.stop();
  });

  async function behindProxy(options: EtcdOptions = {}): Promise<Kv> {
    const kv = await open(`etcd://127.0.0.1:${proxy.port}`, options);
    stores.push(kv);
    return kv;
  }

  async function put(key: string, value = ''): Promise<number> {
    const { header } = await direct.txn({
      success: [{ type: 'put', key: utf8(key), value: utf8(value) }],
    });
    return header.revision;
  }

  it('a connection that breaks repeatedly causes no gap and no duplicate', async () => {
    const kv = await behindProxy();
    const watch = kv.watch(prefixRange(utf8('cut/')));
    await watch.created;
    const told = collect(watch, 300);
    for (let i = 0; i < 300; i++) {
      await put(`cut/${i}`);
      if (i % 50 === 25) proxy.cut();
    }
    expect(await told).toEqual(Array.from({ length: 300 }, (_, i) => `cut/${i}`));
  });

  it('the watches of one group do not delay those of another', async () => {
    const kv = await behindProxy();
    const watch = (group: string, key: string): Watch => kv.watch({ key: utf8(key) }, { group });
    const many = Array.from({ length: 500 }, () => watch('busy', 'large'));
    const other = watch('other', 'small');
    await Promise.all([...many, other].map(({ created }) => created));
    let delivered = 0;
    const all = many.map((one) => collect(one, 1).then(() => delivered++));
    await put('large', 'x'.repeat(200_000));
    await put('small');
    await collect(other, 1);
    const deliveredBefore = delivered;
    await Promise.all(all);
    expect(deliveredBefore).toBeLessThan(100);
  });

  it('a watch reports progress although etcd ignores requests for progress until the next write', async () => {
    // Debian's etcd predates this behavior, so we simulate it by dropping the requests.
    const { stream } = Channel.prototype;
    using spy = vi.spyOn(Channel.prototype, 'stream');
    spy.mockImplementation(async function (this: Channel, ...args) {
      const opened = await stream.apply(this, args);
      const send = opened.call.send.bind(opened.call);
      opened.call.send = (request) => 'progressRequest' in (request as object) || send(request);
      return opened;
    });
    const kv = await behindProxy();
    await using watch = kv.watch({ key: utf8('settings') });
    await watch.created;
    const revision = await put('unrelated');
    await using ahead = kv.watch({ key: utf8('flags'), startRevision: revision + 1 });
    await ahead.created;
    watch.requestProgress();
    const { value } = await watch[Symbol.asyncIterator]().next();
    expect(value).toMatchObject({ header: { revision }, events: [] });
  });

  it('requests for progress cause few reads at a time', async ({ skip }) => {
    const kv = await behindProxy();
    skip(!progressOvertakesEvents((await kv.status()).version), "this etcd doesn't need the reads");
    const watches = Array.from({ length: 200 }, (_, i) => kv.watch({ key: utf8(`p/${i}`) }));
    await Promise.all(watches.map(({ created }) => created));
    const { unary } = Channel.prototype;
    let [running, most] = [0, 0];
    const spy = vi.spyOn(Channel.prototype, 'unary');
    onTestFinished(() => spy.mockRestore());
    spy.mockImplementation(function (this: Channel, ...args) {
      most = Math.max(most, ++running);
      return unary.apply(this, args).finally(() => running--);
    });
    for (const watch of watches) watch.requestProgress();
    await Promise.all(watches.map((watch) => watch[Symbol.asyncIterator]().next()));
    expect(most).toBeLessThan(20);
  });

  it('a watch whose events were compacted meanwhile fails with the oldest revision', async () => {
    const kv = await behindProxy();
    const watch = kv.watch(prefixRange(utf8('away/')));
    await watch.created;
    proxy.target = undefined;
    proxy.cut();
    await put('away/1');
    const revision = await put('away/2');
    await direct.compact(revision);
    proxy.target = server.port;
    await expect(collect(watch, 1)).rejects.toMatchObject({
      code: 'compacted',
      details: { compactRevision: revision },
    });
  });

  it('a quiet watch with progress notifications does not need compacted revisions', async () => {
    const kv = await behindProxy();
    const watch = kv.watch({ key: utf8('quiet') });
    await watch.created;
    for (let i = 0; i < 3; i++) await put('other');
    const revision = await put('other');
    watch.requestProgress();
    const iterator = watch[Symbol.asyncIterator]();
    expect((await iterator.next()).value).toMatchObject({ header: { revision }, events: [] });
    proxy.target = undefined;
    proxy.cut();
    await direct.compact(revision);
    proxy.target = server.port;
    await put('quiet');
    expect((await iterator.next()).value.events).toHaveLength(1);
    await watch.close();
  });

  it('a slow reader is paused at a limit, and gets all events when it continues', async () => {
    const kv = await behindProxy({ watchBytesMax: 20_000 });
    const watch = kv.watch(prefixRange(utf8('slow/')));
    const header = await watch.created;
    const names = Array.from({ length: 200 }, (_, i) => `slow/${i}`);
    for (const name of names) await put(name, 'x'.repeat(1_000));
    expect(header.revision).toBeGreaterThan(0);
    expect(await collect(watch, 200)).toEqual(names);
  });

  it('fragmented responses are delivered as one batch', async () => {
    const kv = await behindProxy();
    const big = 'x'.repeat(900_000);
    const names = [1, 2, 3, 4, 5, 6].map((i) => `big/${i}`);
    const [first = 0] = await Promise.all([put(names[0]!, big)]);
    for (const name of names.slice(1)) await put(name, big);
    const watch = kv.watch({ ...prefixRange(utf8('big/')), startRevision: first });
    expect(await collect(watch, 6)).toEqual(names);
  });

  it('a watch that is behind reports no revision before its events', async () => {
    const count = 2_500;
    const names = Array.from({ length: count }, (_, i) => `late/${i}`);
    const first = await put('late');
    for (let i = 0; i < count; i += 100) {
      await Promise.all(names.slice(i, i + 100).map((name) => put(name)));
    }
    const watch = direct.watch({ ...prefixRange(utf8('late/')), startRevision: first });
    let received = 0;
    for await (const { header, events } of watch) {
      received += events.length;
      expect(header.revision).toBe(events.at(-1)?.kv.modRevision);
      if (received === count) break;
    }
  });

  it('a view whose connection broke is refreshed when it has all keys', async () => {
    const client = await connect(etcdBackend(await behindProxy()));
    const view = client.view('cut-off/');
    await view.refresh();
    proxy.target = undefined;
    proxy.cut();
    for (let i = 0; i < 2_500; i += 100) {
      await Promise.all(Array.from({ length: 100 }, (_, j) => put(`cut-off/${i + j}`)));
    }
    proxy.target = server.port;
    await view.refresh();
    expect(view.size).toBe(2_500);
    await view.close();
    await client.close();
  });

  it('many watches share one stream, and each gets its own events', async () => {
    const kv = await behindProxy();
    const watches = Array.from({ length: 50 }, (_, i) => kv.watch({ key: utf8(`many/${i}`) }));
    await Promise.all(watches.map((watch) => watch.created));
    proxy.cut();
    await Promise.all(watches.map((_, i) => put(`many/${i}`)));
    const told = await Promise.all(watches.map((watch) => collect(watch, 1)));
    expect(told).toEqual(watches.map((_, i) => [`many/${i}`]));
  });
});

/** Reads the first `count` keys from a watch and closes it. */
async function collect(watch: Watch, count: number): Promise<string[]> {
  const keys: string[] = [];
  for await (const { events } of watch) {
    keys.push(...events.map(({ kv }) => text(kv.key)));
    if (keys.length >= count) break;
  }
  return keys;
}
