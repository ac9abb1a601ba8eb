/** Tests what happens to a lock request when its client disconnects while waiting. */
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { eventually, turn, within } from '../../../../../test/support/waiting.ts';
import { text, utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
import { HoldfastError } from '../../../../holdfast/src/model/errors.ts';
import { KvWrapper } from '../../../test/kv/kv-wrapper.ts';
import type { Kv } from '../../kv/contract.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { WatchQueue } from '../../kv/model/watch/queue.ts';
import { ElectionService, LeaseService, LockService } from '../../wire/messages/methods.ts';
import { GrpcClient } from '../../wire/net/client/grpc-client.ts';
import { type RunningServer, serve } from '../serve.ts';
import { observe } from './elections.ts';
import { requestLock } from './line.ts';

const NAME = utf8('line');
const [HOLDER, WAITER, NEXT] = [7n, 8n, 9n] as const;

let kv: Kv;
let server: RunningServer;
const clients: GrpcClient[] = [];

beforeEach(async () => {
  kv = await openMemoryKv();
  server = await serve({ kv, listen: { port: 0 } });
  const client = clientOf();
  for (const ID of [HOLDER, WAITER, NEXT]) {
    await client.unary(LeaseService.LeaseGrant, { ID, TTL: 600 });
  }
});

afterEach(async () => {
  for (const client of clients.splice(0)) client.destroy();
  await server.close();
  await kv.close();
});

function clientOf(): GrpcClient {
  const client = new GrpcClient({ port: server.port });
  clients.push(client);
  return client;
}

/** The leases of the lock requests in the line, ordered by key. */
async function line(): Promise<string[]> {
  const { kvs } = await kv.range({ key: utf8('line/'), end: utf8('line0') });
  return kvs.map(({ key }) => text(key).slice('line/'.length));
}

const lock = (
  client: GrpcClient,
  lease: bigint,
  signal?: AbortSignal,
): Promise<{ key: Uint8Array }> =>
  client.unary(LockService.Lock, { name: NAME, lease }, { signal });

const campaign = (client: GrpcClient, lease: bigint, signal?: AbortSignal): Promise<object> =>
  client.unary(ElectionService.Campaign, { name: NAME, lease, value: utf8('v') }, { signal });

test('calls that wait in a long line do not hold back the other calls of their connection', async () => {
  // With about this many keys, joining the line counts as a long read, and looking at it does not.
  const keys = Array.from({ length: 4_088 }, (_, i) => utf8(`line/${(i + 100).toString(16)}`));
  await Promise.all(keys.map((key) => kv.txn({ success: [{ type: 'put', key, value: key }] })));
  const client = clientOf();
  for (let ID = 10n; ID < 18n; ID++) {
    await within(client.unary(LeaseService.LeaseGrant, { ID, TTL: 600 }), 'a lease');
    lock(client, ID).catch(() => {});
    await eventually(async () => (await line()).includes(ID.toString(16)), 'the lock request');
  }
});

test('a wait that a limit of the tenant ends leaves no lock request', async () => {
  await lock(clientOf(), HOLDER);
  const limit = new HoldfastError('resource-exhausted', 'the limit of this tenant');
  const limited = new KvWrapper(kv);
  limited.range = () => {
    limited.txn = () => Promise.reject(limit);
    return Promise.reject(limit);
  };
  const { signal } = new AbortController();
  const wait = { expired: limit, signal, abandoned: signal, withoutQuotas: kv };
  await expect(requestLock(limited, { name: NAME, lease: WAITER, ...wait })).rejects.toBe(limit);
  expect(await line()).toEqual(['7']);
});

test('Unlock deletes a lock request of the lease that its key names, and no other key', async () => {
  const put = (key: string) =>
    kv.txn({ success: [{ type: 'put', key: utf8(key), lease: HOLDER }] });
  const unlock = (key: string) => clientOf().unary(LockService.Unlock, { key: utf8(key) });
  for (const key of ['line/7', 'line/7-result', 'line/8', 'line/data', '7']) await put(key);
  for (const key of ['line/7', 'line/8']) await unlock(key);
  for (const key of ['line/7-result', 'line/data', '7']) {
    await expect(unlock(key)).rejects.toThrow('not a lock key');
  }
  expect(await line()).toEqual(['7-result', '8', 'data']);
});

describe('a client that leaves while it waits', () => {
  test.each([
    { what: 'for a lock', wait: lock },
    { what: 'for a leadership', wait: campaign },
  ])('loses its lock request $what, although its lease lives', async ({ wait }) => {
    const { key } = await lock(clientOf(), HOLDER);
    const caller = new AbortController();
    const waiting = wait(clientOf(), WAITER, caller.signal);
    await eventually(async () => (await line()).length === 2, 'two in line');
    const next = lock(clientOf(), NEXT);
    await eventually(async () => (await line()).length === 3, 'three in line');
    caller.abort(new HoldfastError('cancelled', 'enough'));
    await expect(waiting).rejects.toThrow('enough');
    await eventually(async () => (await line()).length === 2, 'the lock request to be gone');
    await clientOf().unary(LockService.Unlock, { key });
    expect(text((await within(next, 'the turn of the next')).key)).toBe('line/9');
    expect((await kv.leaseInfo(WAITER)).remainingTtlMs).toBeGreaterThan(0);
  });

  test.each([
    { what: 'for a lock', wait: lock },
    { what: 'for a leadership', wait: campaign },
  ])('loses its lock request $what also if an earlier call has made it', async ({ wait }) => {
    await lock(clientOf(), HOLDER);
    // As after a restart of the server, which ended the earlier call.
    const key = utf8('line/8');
    await kv.txn({ success: [{ type: 'put', key, lease: WAITER }] });
    const caller = new AbortController();
    const waiting = wait(clientOf(), WAITER, caller.signal);
    const isTakenOver = async (): Promise<boolean> =>
      (await kv.range({ key })).kvs[0]!.version === 2;
    await eventually(isTakenOver, 'the lock request to be taken over');
    caller.abort(new HoldfastError('cancelled', 'enough'));
    await expect(waiting).rejects.toThrow('enough');
    await eventually(async () => (await line()).length === 1, 'the lock request to be gone');
  });

  test('does not delete a lock request that another call with the same lease has received', async () => {
    const { key } = await lock(clientOf(), HOLDER);
    const first = lock(clientOf(), WAITER);
    await eventually(async () => (await line()).length === 2, 'two in line');
    // The second call sees its turn late.
    const turn = deferred<void>();
    const slow = new KvWrapper(kv);
    slow.range = (request, options) => turn.promise.then(() => kv.range(request, options));
    const caller = new AbortController();
    const second = requestLock(slow, {
      name: NAME,
      lease: WAITER,
      expired: new HoldfastError('session-lost', 'expired'),
      signal: caller.signal,
      abandoned: caller.signal,
      withoutQuotas: kv,
    });
    const requested = { key: utf8('line/8') };
    const isTakenOver = async (): Promise<boolean> =>
      (await kv.range(requested)).kvs[0]!.version === 2;
    await eventually(isTakenOver, 'the lock request to be taken over');
    await clientOf().unary(LockService.Unlock, { key });
    await within(first, 'its turn');
    caller.abort(new HoldfastError('cancelled', 'enough'));
    turn.resolve();
    await expect(second).rejects.toThrow('enough');
    expect(await line()).toEqual(['8']);
  });

  test('loses its lock request also if the connection is lost', async () => {
    await lock(clientOf(), HOLDER);
    const lost = clientOf();
    const waiting = lock(lost, WAITER);
    waiting.catch(() => {});
    await eventually(async () => (await line()).length === 2, 'two in line');
    lost.destroy();
    await eventually(async () => (await line()).length === 1, 'the lock request to be gone');
  });

  test('does not lose its lock request if another call with the same lease has taken it over', async () => {
    const { key } = await lock(clientOf(), HOLDER);
    const caller = new AbortController();
    const first = lock(clientOf(), WAITER, caller.signal);
    await eventually(async () => (await line()).length === 2, 'two in line');
    const requested = utf8('line/8');
    const [before] = (await kv.range({ key: requested })).kvs;
    const again = lock(clientOf(), WAITER);
    const isTakenOver = async (): Promise<boolean> =>
      (await kv.range({ key: requested })).kvs[0]!.version === 2;
    await eventually(isTakenOver, 'the lock request to be taken over');
    caller.abort(new HoldfastError('cancelled', 'enough'));
    await expect(first).rejects.toThrow('enough');
    await clientOf().unary(LockService.Unlock, { key });
    expect(text((await within(again, 'its turn')).key)).toBe('line/8');
    const [after] = (await kv.range({ key: requested })).kvs;
    expect([after!.createRevision, after!.lease]).toEqual([before!.createRevision, WAITER]);
  });

  test('a holder that calls again gets the same lock request', async () => {
    const client = clientOf();
    const first = await lock(client, HOLDER);
    expect((await lock(client, HOLDER)).key).toEqual(first.key);
    expect(await line()).toEqual(['7']);
  });
});

test('a waiting lock request reads no values, which would stay in memory', async () => {
  await campaign(clientOf(), HOLDER);
  const values: Uint8Array[] = [];
  const spy = new KvWrapper(kv);
  spy.range = async (request) => {
    const result = await kv.range(request);
    values.push(...result.kvs.map(({ value }) => value));
    return result;
  };
  const { signal } = new AbortController();
  const expired = new HoldfastError('session-lost', 'expired');
  const wait = { expired, signal, abandoned: signal, withoutQuotas: kv };
  const waiting = requestLock(spy, { name: NAME, lease: WAITER, value: utf8('w'), ...wait });
  await eventually(() => values.length > 0, 'the read of the line');
  await kv.revokeLease(HOLDER);
  await waiting;
  expect(values.map(text)).toEqual(['', '']);
});

test('observers of a large value are refused before they fill the memory', async () => {
  const client = clientOf();
  const value = new Uint8Array(200_000);
  await client.unary(ElectionService.Campaign, { name: NAME, lease: HOLDER, value });
  const observeMany = async (): Promise<void> => {
    for (let i = 0; i < 900; i++) {
      const call = client.stream(ElectionService.Observe);
      call.send({ name: NAME });
      call.halfClose();
      await call.responses()[Symbol.asyncIterator]().next();
    }
  };
  await expect(observeMany()).rejects.toThrow('too many requests');
});

test('an observer counts a whole batch of values while its client reads the first', async () => {
  const key = utf8('line/7');
  const put = () => kv.txn({ success: [{ type: 'put', key, value: new Uint8Array(1_000) }] });
  await put();
  let heldBytes = 0;
  const onHeld = (bytes: number): void => {
    heldBytes = bytes;
  };
  const values = observe(kv, NAME, { signal: new AbortController().signal, onHeld });
  await values.next();
  for (let i = 0; i < 100; i++) await put();
  await values.next();
  expect(heldBytes).toBeGreaterThan(100_000);
  await values.return(undefined);
});

describe('after a watch has failed because of a compaction', () => {
  const { signal } = new AbortController();
  const expired = new HoldfastError('session-lost', 'expired');
  const wait = { expired, signal, abandoned: signal };

  /** A store whose first watches fail after `before`, like those of an etcd that reconnects. */
  function compactedAfter(before: () => Promise<unknown>, watches: number): Kv {
    const wrapper = new KvWrapper(kv);
    let failure: Promise<HoldfastError> | undefined;
    let left = watches;
    wrapper.watch = (request, options) => {
      if (left-- <= 0) return kv.watch(request, options);
      failure ??= before().then(() => new HoldfastError('compacted', 'compacted'));
      const queue = new WatchQueue({ onDrained() {}, onEnd() {}, requestProgress() {} });
      void failure.then((error) => queue.fail(error));
      return queue;
    };
    return wrapper;
  }

  test('a waiter keeps its place', async () => {
    await lock(clientOf(), HOLDER);
    const compacting = compactedAfter(() => kv.revokeLease(HOLDER), 2);
    const request = { name: NAME, lease: WAITER, ...wait, withoutQuotas: kv };
    expect(text((await requestLock(compacting, request)).key)).toBe('line/8');
  });

  test('a waiter notices that its lock request was deleted meanwhile', async () => {
    await lock(clientOf(), HOLDER);
    const compacting = compactedAfter(() => kv.revokeLease(WAITER), 2);
    const request = { name: NAME, lease: WAITER, ...wait, withoutQuotas: kv };
    await expect(within(requestLock(compacting, request), 'the error')).rejects.toBe(expired);
  });

  test('an observer continues, and does not repeat the leader', async () => {
    const put = (value: string) =>
      kv.txn({ success: [{ type: 'put', key: utf8('line/7'), value: utf8(value) }] });
    await put('first');
    const compacting = compactedAfter(async () => {}, 1);
    const values = observe(compacting, NAME, { signal, onHeld: () => {} });
    await values.next();
    const next = values.next();
    await turn();
    await put('second');
    expect(text((await next).value.kv.value)).toBe('second');
    await values.return(undefined);
  });
});

test('a waiter whose lease ends gets its error while the lock is still held', async () => {
  await lock(clientOf(), HOLDER);
  const waiting = lock(clientOf(), WAITER);
  await eventually(async () => (await line()).length === 2, 'the lock request');
  await kv.revokeLease(WAITER);
  await expect(waiting).rejects.toThrow('session is expired');
}, 10_000);
