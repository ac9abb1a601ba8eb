/** Tests that one client can't delay the others when the server's store is etcd. */
import { setTimeout as pause } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { installed } from '../../../../test/support/servers/daemon.ts';
import { type Etcd, startEtcd } from '../../../../test/support/servers/etcd.ts';
import { eventually } from '../../../../test/support/waiting.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { deferred } from '../../../holdfast/src/base/deferred.ts';
import { refusedCall, ServerFixture } from '../../test/security/server-fixture.ts';
import type { Kv } from '../kv/contract.ts';
import { open } from '../kv/etcd/open.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import type { Method } from '../wire/messages/descriptor.ts';
import {
  AuthService,
  KVService,
  LeaseService,
  LockService,
  MaintenanceService,
  WatchService,
} from '../wire/messages/methods.ts';
import { GrpcClient } from '../wire/net/client/grpc-client.ts';
import { SLOTS } from './limits/admission.ts';
import { type RunningServer, serve } from './serve.ts';

let etcd: Etcd;

interface Gateway {
  readonly server: RunningServer;
  readonly client: GrpcClient;
}

async function openKv(): Promise<Kv> {
  const kv = await open(`etcd://127.0.0.1:${etcd.port}`);
  onTestFinished(() => kv.close());
  return kv;
}

async function startGateway(kv: Kv): Promise<Gateway> {
  const server = await serve({ kv, listen: { port: 0 }, passwordCost: 2 });
  const client = new GrpcClient({ port: server.port });
  onTestFinished(async () => {
    client.destroy();
    await server.close();
  });
  return { server, client };
}

const times = <T>(length: number, call: () => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length }, call));

test('the ids of the leases of users cannot be guessed, whatever ids the store would choose', async () => {
  await using kv = await openMemoryKv();
  let next = 1n;
  const grantLease: Kv['grantLease'] = (request, call) =>
    kv.grantLease({ ...request, id: request.id || next++ }, call);
  await using fixture = await ServerFixture.open({ kv: { ...kv, grantLease } });
  await fixture.withAccessControl();
  const client = await fixture.as('ann');
  const { ID } = await client.unary(LeaseService.LeaseGrant, { TTL: 60 });
  expect(ID).toBeGreaterThan(next);
});

/** Like a remote store: without synchronous operations, and slow. `most` is the largest number of requests in flight. */
function slowed(kv: Kv): { readonly kv: Kv; most: number; delay: () => unknown } {
  let running = 0;
  const slow =
    <Args extends unknown[], Result>(run: (...args: Args) => Promise<Result>) =>
    async (...args: Args): Promise<Result> => {
      counted.most = Math.max(counted.most, ++running);
      await counted.delay();
      return await run(...args).finally(() => running--);
    };
  const { synchronous: _, range, txn, grantLease, keepAlive, revokeLease, leaseInfo, ...rest } = kv;
  const counted = {
    most: 0,
    delay: (): unknown => undefined,
    kv: {
      ...rest,
      range: slow(range),
      txn: slow(txn),
      grantLease: slow(grantLease),
      keepAlive: slow(keepAlive),
      revokeLease: slow(revokeLease),
      leaseInfo: slow(leaseInfo),
    },
  };
  return counted;
}

describe('a user has a limited number of requests in flight to a remote store', () => {
  const CALLS = 8 * SLOTS.remote.cheap;
  const sessionKey = (lease: number): Uint8Array =>
    utf8(`.holdfast/session/${lease.toString(16)}/0`);
  const compare = (i: number) =>
    Array.from({ length: 8 }, (_, j) => ({ key: sessionKey(8 * i + j) }));

  test.for<[string, Method, (i: number) => object]>([
    ['transactions with session keys', KVService.Txn, (i) => ({ compare: compare(i) })],
    ['streamed reads of session keys', KVService.RangeStream, (i) => ({ key: sessionKey(i) })],
    [
      'watches of session keys',
      WatchService.Watch,
      (i) => ({ createRequest: { key: sessionKey(i) } }),
    ],
    [
      'locks with invented leases',
      LockService.Lock,
      (i) => ({ name: utf8('a'), lease: BigInt(i) }),
    ],
    ['locks without a lease', LockService.Lock, (i) => ({ name: utf8(`a${i}`) })],
    ['renewals of invented leases', LeaseService.LeaseKeepAlive, (i) => ({ ID: BigInt(i) })],
  ])('with %s', async ([, method, request]) => {
    await using kv = await openMemoryKv();
    const remote = slowed(kv);
    await using fixture = await (await ServerFixture.open({ kv: remote.kv })).withAccessControl();
    const client = await fixture.as('ann', { deadlineMs: 60_000 });
    const isFull = deferred<void>();
    remote.delay = () => isFull.promise.then(() => pause(150));
    const calls = Array.from({ length: CALLS }, (_, i) =>
      refusedCall(client, method, request(i + 1)),
    );
    const ended = Promise.allSettled(calls);
    await eventually(() => remote.most >= SLOTS.remote.cheap, 'the first requests');
    isFull.resolve();
    await ended;
    remote.delay = () => undefined;
    // A lock without a lease needs the most requests: its grant checks two earlier leases while other calls write their
    // lock requests.
    expect(remote.most).toBeLessThan(4.1 * SLOTS.remote.cheap);
  });
});

describe.skipIf(!installed('etcd'))('a server in front of etcd', () => {
  beforeAll(async () => {
    etcd = await startEtcd();
  });
  afterAll(() => etcd?.stop());

  test('passes a limited number of calls on at a time, and renewals pass those that wait', async () => {
    const kv = await openKv();
    const { client } = await startGateway(kv);
    const { ID } = await client.unary(LeaseService.LeaseGrant, { TTL: 60 });
    const [leaseInfo, answer] = [kv.leaseInfo.bind(kv), deferred<void>()];
    let begun = 0;
    kv.leaseInfo = (id) => {
      begun++;
      return answer.promise.then(() => leaseInfo(id));
    };
    const flood = times(500, () => client.unary(LeaseService.LeaseTimeToLive, { ID }));
    await eventually(() => begun >= SLOTS.remote.cheap, 'the first calls');
    const renewals = client.stream(LeaseService.LeaseKeepAlive);
    renewals.send({ ID });
    renewals.halfClose();
    const ttls: number[] = [];
    for await (const { TTL } of renewals.responses()) ttls.push(TTL);
    expect(ttls).toEqual([60]);
    expect(begun).toBe(SLOTS.remote.cheap);
    answer.resolve();
    expect(await flood).toHaveLength(500);
  });

  test('limits the reads of streams, too', async () => {
    const kv = await openKv();
    const { client } = await startGateway(kv);
    const range = kv.range.bind(kv);
    let [running, most] = [0, 0];
    kv.range = async (...given) => {
      most = Math.max(most, ++running);
      await pause(100);
      return await range(...given).finally(() => running--);
    };
    await times(400, async () => {
      const call = client.stream(KVService.RangeStream);
      call.send({ key: utf8('k') });
      call.halfClose();
      for await (const _ of call.responses());
    });
    expect(most).toBeLessThan(SLOTS.remote.cheap + 5);
  });

  test('refuses a transaction that reads the same key again and again', async () => {
    const { client } = await startGateway(await openKv());
    const read = (name: (i: number) => string) => {
      const success = Array.from({ length: 64 }, (_, i) => ({
        requestRange: { key: utf8(name(i)) },
      }));
      return client.unary(KVService.Txn, { success: [{ requestTxn: { success } }] });
    };
    await read((i) => `k${i}`);
    await expect(read(() => 'k')).rejects.toThrow('too many operations');
  });

  test('refuses a transaction that deletes the same range again and again', async () => {
    const { client } = await startGateway(await openKv());
    const remove = { requestDeleteRange: { key: utf8('a'), rangeEnd: utf8('b') } };
    const send = (count: number) =>
      client.unary(KVService.Txn, { success: Array(count).fill(remove) });
    await send(16);
    await expect(send(17)).rejects.toThrow('too many operations');
  });

  const comparing = (lists: number) => {
    const compare = Array.from({ length: 63 }, () => ({ key: utf8('k') }));
    return { success: Array.from({ length: lists }, () => ({ requestTxn: { compare } })) };
  };

  test('refuses a transaction with more than 1,024 comparisons and operations', async () => {
    const { client } = await startGateway(await openKv());
    await client.unary(KVService.Txn, comparing(16));
    await expect(client.unary(KVService.Txn, comparing(17))).rejects.toThrow('too many operations');
  });

  test('passes the long transactions of a client on one at a time', async () => {
    const kv = await openKv();
    const { client } = await startGateway(kv);
    const txn = kv.txn.bind(kv);
    let [running, most] = [0, 0];
    kv.txn = async (...given) => {
      most = Math.max(most, ++running);
      await pause(20);
      return await txn(...given).finally(() => running--);
    };
    await times(8, () => client.unary(KVService.Txn, comparing(16)));
    expect(most).toBe(1);
  });

  test('reads the status once for many calls', async () => {
    const kv = await openKv();
    const { client } = await startGateway(kv);
    const status = kv.status.bind(kv);
    let [running, most] = [0, 0];
    kv.status = () => {
      most = Math.max(most, ++running);
      return status().finally(() => running--);
    };
    await times(100, () => client.unary(MaintenanceService.Status, {}));
    expect(most).toBe(1);
  });

  test('a watch of a very long key fails alone', async () => {
    const kv = await openKv();
    await using other = kv.watch({ key: utf8('other') });
    await other.created;
    const long = kv.watch({ key: new Uint8Array(2_300_000).fill(1) });
    await expect(long.created).rejects.toMatchObject({ code: 'request-too-large' });
    await kv.txn({ success: [{ type: 'put', key: utf8('other') }] });
    expect((await other[Symbol.asyncIterator]().next()).value.events).toHaveLength(1);
  });

  test('learns of changed users although its watch reports nothing', async () => {
    const kv = await openKv();
    const watch = kv.watch.bind(kv);
    kv.watch = (_request, options) => watch({ key: utf8('quiet') }, options);
    const { server } = await startGateway(kv);
    const { client } = await startGateway(await openKv());
    await client.unary(AuthService.UserAdd, { name: 'ann', password: 'secret' });
    await eventually(() => server.backend.access.state.users.has('ann'), 'the user', 20_000);
  });

  // The last test, because it turns access control on.
  test('guessed passwords do not block the logins of other users', async () => {
    const { server, client } = await startGateway(await openKv());
    const root = { name: 'root', password: 'secret' };
    await client.unary(AuthService.UserAdd, root);
    await client.unary(AuthService.UserGrantRole, { user: 'root', role: 'root' });
    await client.unary(AuthService.AuthEnable, {});
    const attacker = new GrpcClient({ port: server.port });
    onTestFinished(() => attacker.destroy());
    const guess = () => attacker.unary(AuthService.Authenticate, { name: 'x', password: 'x' });
    await Promise.allSettled([Promise.race(Array.from({ length: 500 }, guess))]);
    await pause(500);
    expect((await client.unary(AuthService.Authenticate, root)).token).not.toBe('');
  }, 30_000);
});
