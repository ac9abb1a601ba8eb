/** Tests the memory and permissions of watches, and clients that do not read the responses. */
import { connect as connectHttp2 } from 'node:http2';
import { afterEach, describe, expect, test } from 'vitest';
import { eventually, turn } from '../../../../test/support/waiting.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { deferred } from '../../../holdfast/src/base/deferred.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import type { Watch } from '../../src/kv/model/watch/watch.ts';
import type { Call } from '../../src/server/call.ts';
import type { StreamHandler } from '../../src/server/services/service.ts';
import { watchService } from '../../src/server/services/watch.ts';
import { decode, encode, encodeFramed } from '../../src/wire/messages/codec.ts';
import { LeaseKeepAliveRequest, WatchRequest } from '../../src/wire/messages/gen/rpc.ts';
import {
  AuthService,
  KVService,
  LeaseService,
  WatchService,
} from '../../src/wire/messages/methods.ts';
import { KvWrapper } from '../kv/kv-wrapper.ts';
import { ServerFixture } from './server-fixture.ts';

const KIB = 2 ** 10;
/** A request that is refused, because its range is empty. */
const REFUSED = { createRequest: { key: utf8('b'), rangeEnd: utf8('a') } };

let fixture: ServerFixture;
const cleanups: (() => unknown)[] = [];

afterEach(async () => {
  for (const cleanup of cleanups.splice(0)) cleanup();
  await fixture[Symbol.asyncDispose]();
});

describe('a client that does not read its answers has to wait with its requests', () => {
  test.each([
    ['watches', WatchService.Watch.path, encodeFramed(WatchRequest, REFUSED)],
    // An empty message is a request, too.
    ['renewals', LeaseService.LeaseKeepAlive.path, encodeFramed(LeaseKeepAliveRequest, {})],
  ])('over gRPC: %s', async (_what, path, framed) => {
    fixture = await ServerFixture.open();
    const session = connectHttp2(fixture.server.url, { settings: { initialWindowSize: 0 } });
    cleanups.push(() => session.destroy());
    let isLost = false;
    session.on('error', () => {
      isLost = true;
    });
    const stream = session.request({
      ':method': 'POST',
      ':path': path,
      'content-type': 'application/grpc',
      te: 'trailers',
    });
    stream.on('error', () => {});
    const sent = Buffer.concat(Array(100_000).fill(framed));
    let isTaken = false;
    stream.write(sent, () => {
      isTaken = true;
    });
    const { clientMemory } = fixture.server.backend;
    await eventually(() => clientMemory.heldBytes > 1_000 * KIB, 'what waits to be counted');
    for (let i = 0; i < 30; i++)
      await new Promise<void>((resolve) => session.ping(() => resolve()));
    expect([isTaken, isLost]).toEqual([false, false]);
  });

  test('over JSON: watches', async () => {
    fixture = await ServerFixture.open();
    const handler = watchService(fixture.server.backend)[0] as StreamHandler;
    let read = 0;
    async function* requests(): AsyncGenerator<object> {
      for (; read < 20_000; read++) {
        if (read % 100 === 0) await turn();
        yield decode(WatchRequest, encode(WatchRequest, REFUSED));
      }
    }
    let heldBytes = 0;
    const call = {
      identity: { user: undefined },
      signal: new AbortController().signal,
      countAnswerBytes: (bytes: number) => {
        heldBytes = bytes;
      },
    } as unknown as Call;
    const answers = handler.run(requests() as AsyncIterable<never>, call)[Symbol.asyncIterator]();
    await answers.next();
    for (let i = 0; i < 300; i++) await turn();
    expect(read).toBeLessThan(3_000);
    expect(heldBytes).toBeGreaterThan(200 * KIB);
    await answers.return?.();
  });
});

describe('the memory of watches', () => {
  function askForWatches(count: number) {
    const stream = fixture.client().stream(WatchService.Watch);
    for (let i = 0; i < count; i++) stream.send({ createRequest: { key: utf8(`a/${i}`) } });
    return stream;
  }

  test('counts in the budget, and what is beyond is refused until others end', async () => {
    fixture = await ServerFixture.open({ clientMemoryBytesMax: 1_000 * KIB });
    const stream = askForWatches(400);
    const answers = stream.responses()[Symbol.asyncIterator]();
    const created: number[] = [];
    const reasons = new Set<string>();
    for (let i = 0; i < 800; i++) {
      // The stream keeps its existing watches, however many more are requested.
      if (i >= 400) stream.send({ createRequest: { key: utf8(`a/${i}`) } });
      const { watchId, canceled, cancelReason } = (await answers.next()).value!;
      if (canceled) reasons.add(cancelReason);
      else created.push(watchId);
    }
    expect(created.length).toBeGreaterThan(150);
    expect(created.length).toBeLessThan(200);
    expect([...reasons]).toEqual([
      'rpc error: code = ResourceExhausted desc = etcdserver: too many requests',
    ]);
    for (const watchId of created.slice(0, 10)) stream.send({ cancelRequest: { watchId } });
    for (let i = 0; i < 10; i++) await answers.next();
    stream.send({ createRequest: { key: utf8('a') } });
    expect((await answers.next()).value).toMatchObject({ created: true, canceled: false });
    stream.cancel();
    const { clientMemory } = fixture.server.backend;
    await eventually(() => clientMemory.heldBytes === 0, 'the memory to be given back');
  });

  test('lets one connection have ten thousand', async () => {
    fixture = await ServerFixture.open();
    let created = 0;
    for await (const answer of askForWatches(10_000).responses()) {
      if (answer.created && !answer.canceled) created++;
      if (created === 10_000) break;
    }
    const { clientMemory } = fixture.server.backend;
    expect(clientMemory.heldBytes).toBeGreaterThan(20_000 * KIB);
  });
});

/** A store whose watches are created only when `standing` resolves. */
class SlowToWatch extends KvWrapper {
  readonly mayCreate = deferred<void>();
  asked = 0;
  closed = 0;

  override watch(...request: Parameters<KvWrapper['watch']>): Watch {
    const watch = super.watch(...request);
    if (request[0].key[0] !== 0x61) return watch;
    this.asked++;
    const close = (): Promise<void> => {
      this.closed++;
      return watch.close();
    };
    return {
      created: this.mayCreate.promise.then(() => watch.created),
      requestProgress: () => watch.requestProgress(),
      close,
      [Symbol.asyncDispose]: close,
      [Symbol.asyncIterator]: () => watch[Symbol.asyncIterator](),
    };
  }
}

test('a permission that ends while a watch is being created refuses it', async () => {
  const kv = new SlowToWatch(await openMemoryKv());
  fixture = await (await ServerFixture.open({ kv })).withAccessControl();
  const stream = (await fixture.as('ann')).stream(WatchService.Watch);
  stream.send({ createRequest: { key: utf8('a') } });
  await eventually(() => kv.asked === 1, 'the watch');
  const root = await fixture.as('root');
  await root.unary(AuthService.UserRevokeRole, { name: 'ann', role: 'ab' });
  kv.mayCreate.resolve();
  for await (const answer of stream.responses()) {
    expect(answer).toMatchObject({ watchId: -1, created: true, canceled: true });
    expect(answer.cancelReason).toMatch(/permission denied/);
    break;
  }
  expect(kv.closed).toBe(1);
  await kv.close();
});

test('a tenant that watched the public keys while access control was off sees none of them later', async () => {
  fixture = await ServerFixture.openWithAccessControl();
  const root = await fixture.as('root');
  const admin = { name: 'acme/admin', password: 'acme-secret-4714' };
  await root.unary(AuthService.UserAdd, admin);
  await root.unary(AuthService.UserGrantRole, { user: admin.name, role: 'root' });
  const { token } = await fixture.client().unary(AuthService.Authenticate, admin);
  const stream = fixture.client({ metadata: [['token', token]] }).stream(WatchService.Watch);
  const answers = stream.responses()[Symbol.asyncIterator]();
  const created = { created: true, canceled: false };
  const denied = { canceled: true, cancelReason: 'etcdserver: permission denied', events: [] };

  stream.send({ createRequest: { key: utf8('own') } });
  expect((await answers.next()).value).toMatchObject({ ...created, watchId: 0 });
  await root.unary(AuthService.AuthDisable, {});
  expect((await answers.next()).value).toMatchObject({ ...denied, watchId: 0 });
  const all = Uint8Array.of(0);
  stream.send({ createRequest: { key: all, rangeEnd: all } });
  expect((await answers.next()).value).toMatchObject({ ...created, watchId: 1 });
  await root.unary(AuthService.AuthEnable, {});
  await (await fixture.as('root')).unary(KVService.Put, { key: utf8('secret') });
  expect((await answers.next()).value).toMatchObject({ ...denied, watchId: 1 });
});
