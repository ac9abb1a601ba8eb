/**
 * Tests our server in front of a real etcd that's unreachable, has lost quorum, or is being filled
 * by a tenant.
 */

import { setTimeout as pause } from 'node:timers/promises';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { installed } from '../../../../test/support/servers/daemon.ts';
import { startEtcd, startEtcdCluster } from '../../../../test/support/servers/etcd.ts';
import { startProxy } from '../../../../test/support/servers/proxy.ts';
import { eventually, turn } from '../../../../test/support/waiting.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { connect } from '../../../holdfast/src/client/client.ts';
import { etcdBackend } from '../../src/backend/backend.ts';
import type { Kv } from '../../src/kv/contract.ts';
import { openKv } from '../../src/kv/open.ts';
import type { ServeOptions } from '../../src/server/serve.ts';
import type { Method } from '../../src/wire/messages/descriptor.ts';
import {
  AuthService as Auth,
  ElectionService,
  HealthService,
  KVService as KV,
  LeaseService,
  WatchService,
} from '../../src/wire/messages/methods.ts';
import { attachedStatus, RESOURCE_EXHAUSTED, UNAVAILABLE } from '../../src/wire/messages/status.ts';
import type { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';
import { type Denial, refusedCall, ServerFixture } from './server-fixture.ts';

const MIB = 2 ** 20;
const key = utf8('a');
const NO_LEADER = { code: UNAVAILABLE, message: 'etcdserver: no leader' };

function untilEnd<T extends AsyncDisposable>(resource: T): T {
  onTestFinished(async () => await resource[Symbol.asyncDispose]());
  return resource;
}

async function kvAt(port: number): Promise<Kv> {
  return untilEnd(await openKv(`etcd://127.0.0.1:${port}`));
}

async function serverAt(port: number, options: Partial<ServeOptions> = {}): Promise<ServerFixture> {
  return untilEnd(await ServerFixture.open({ ...options, kv: options.kv ?? (await kvAt(port)) }));
}

/** A connection to etcd that can be cut. */
async function linkTo(port: number) {
  const proxy = untilEnd(await startProxy(port));
  const cut = (): void => {
    proxy.target = undefined;
    proxy.cut();
  };
  return { port: proxy.port, cut, mend: () => Object.assign(proxy, { target: port }) };
}

/** Opens a stream, and waits for its first answer. */
async function record(client: GrpcClient, method: Method, request: object) {
  const seen = { answers: [] as unknown[], end: undefined as Denial | undefined };
  const onEnd = (error: unknown): void => {
    seen.end = attachedStatus(error);
  };
  const listener = { onMessage: (answer: unknown) => void seen.answers.push(answer), onEnd };
  client.stream(method, { listener, deadlineMs: 60_000 }).send(request);
  await eventually(() => seen.answers.length > 0, 'the first answer');
  return seen;
}

/** The status of `/livez`, `/readyz`, `/health` and gRPC's health check. */
async function probe(fixture: ServerFixture): Promise<number[]> {
  const pages = ['livez', 'readyz', 'health'].map((path) =>
    fetch(`${fixture.server.url}/${path}`, { signal: AbortSignal.timeout(1_500) }),
  );
  const answers = await Promise.all([...pages, fixture.client().unary(HealthService.Check, {})]);
  return answers.map(({ status }) => status);
}

const count = ({ logged }: ServerFixture, words: string): number =>
  logged.filter((line) => line.includes(words)).length;

describe.skipIf(!installed('etcd'))('a server that loses its etcd', { timeout: 60_000 }, () => {
  test('gives a deleted user nothing, even if the outage ends before it is noticed', async () => {
    const etcd = untilEnd(await startEtcd());
    const root = await (await (await serverAt(etcd.port)).withAccessControl()).as('root');
    await root.unary(KV.Put, { key: utf8('b/1') });
    const [watched, observed, writes] = [
      { createRequest: { key } },
      { name: utf8('b') },
      [{ requestPut: { key } }],
    ];
    const calls: [Method, object][] = [
      [KV.Put, { key }],
      [KV.DeleteRange, { key }],
      [KV.Txn, { compare: [{ key, version: 99 }], failure: writes }],
      [KV.Txn, { success: [{ requestRange: { key } }] }],
      [KV.Range, { key }],
      [LeaseService.LeaseGrant, { TTL: 60 }],
    ];
    const link = await linkTo(etcd.port);
    // Each call gets its own server, which has no other way to learn about the deletion. Its clock
    // is frozen, and its watch on the users reports nothing, as if that watch were the last to
    // resume.
    const annAtNewServer = async (): Promise<GrpcClient> => {
      const kv = await kvAt(link.port);
      const watch = kv.watch.bind(kv);
      kv.watch = (range, call) => watch(range.key[0] === 0 ? { key: utf8('quiet') } : range, call);
      return (await serverAt(link.port, { kv, clock: new ManualClock({ wallMs: Date.now() }) })).as(
        'ann',
      );
    };
    const clients = await Promise.all(calls.map(annAtNewServer));
    const watch = await record(await annAtNewServer(), WatchService.Watch, watched);
    const observer = await record(await annAtNewServer(), ElectionService.Observe, observed);
    link.cut();
    await pause(200);
    // These are authorized before the deletion, and then wait for the connection.
    const refusals = calls.map(([method, request], at) =>
      refusedCall(clients[at]!, method, request),
    );
    await pause(200);
    await root.unary(Auth.UserDelete, { name: 'ann' });
    for (const name of ['a', 'b/1'])
      await root.unary(KV.Put, { key: utf8(name), value: utf8('later') });
    link.mend();
    const messages = (await Promise.all(refusals)).map((refusal) => refusal?.message);
    expect.soft(messages).toEqual(calls.map(() => 'etcdserver: invalid auth token'));
    await eventually(
      () => watch.answers.length > 1 && (observer.answers.length > 1 || !!observer.end),
      'the streams',
    );
    expect.soft(watch.answers.slice(1)).toMatchObject([{ canceled: true, events: [] }]);
    expect.soft(observer.answers).toHaveLength(1);
    expect((await root.unary(KV.Range, { key })).kvs).toMatchObject([
      { version: 1, value: utf8('later') },
    ]);
  });

  test('refuses no permitted write while another server changes the users', async () => {
    const etcd = untilEnd(await startEtcd());
    const root = await (await (await serverAt(etcd.port)).withAccessControl()).as('root');
    const ann = await (await serverAt(etcd.port)).as('ann');
    const longest = Array.from({ length: 126 }, (_, at) => ({
      requestPut: { key: utf8(`b${at}`) },
    }));
    for (let version = 0; version < 20; version++) {
      const compare = [{ key: utf8('b0'), version }];
      const [, , { succeeded }] = await Promise.all([
        root.unary(Auth.RoleAdd, { name: `role-${version}` }),
        ann.unary(KV.Put, { key }),
        ann.unary(KV.Txn, { compare, success: longest, failure: longest }),
      ]);
      expect(succeeded).toBe(true);
    }
    expect((await ann.unary(KV.Range, { key })).kvs[0]!.version).toBe(20);
  });

  test.each(['connection', 'quorum'])('fails closed without its %s, and recovers', async (lost) => {
    const { members } = untilEnd(await startEtcdCluster(lost === 'quorum' ? 3 : 1));
    const link = await linkTo(members[0]!.port);
    const fixture = await serverAt(link.port);
    const client = fixture.client();
    const needsLeader = fixture.client({ metadata: [['hasleader', 'true']] });
    const streams = [
      await record(needsLeader, WatchService.Watch, { createRequest: { key } }),
      await record(client, WatchService.Watch, { createRequest: { key } }),
      await record(needsLeader, LeaseService.LeaseKeepAlive, { ID: 1n }),
    ];
    if (lost === 'connection') link.cut();
    for (const member of members.slice(1)) await member.kill();
    await eventually(() => streams.every(({ end }) => end), 'the streams to end');
    const resumable = { code: UNAVAILABLE, message: "The server can't reach its store." };
    expect(streams.map(({ end }) => end)).toEqual([NO_LEADER, resumable, NO_LEADER]);
    expect(await probe(fixture)).toEqual([200, 503, 503, 2]);
    expect(await refusedCall(client, KV.Range, { key, serializable: true })).toEqual(NO_LEADER);
    expect(await refusedCall(client, ElectionService.Observe, { name: key })).toEqual(NO_LEADER);
    expect((await fixture.json('/v3/kv/put', '{"key":"YQ=="}')).status).toBe(503);
    link.mend();
    if (members[1]) untilEnd(await members[1].restart());
    await eventually(() => count(fixture, 'The store is available again') === 1, 'the recovery');
    await client.unary(KV.Put, { key });
    expect(await probe(fixture)).toEqual([200, 200, 200, 1]);
    expect(count(fixture, 'The store is unavailable')).toBe(1);
  });

  test('makes an observer move on to the next server', async () => {
    const etcd = untilEnd(await startEtcd());
    const link = await linkTo(etcd.port);
    const [a, b] = [await serverAt(link.port), await serverAt(etcd.port)].map(
      ({ server }) => `127.0.0.1:${server.port}`,
    );
    await using candidate = await connect(`etcd://${b}`);
    await using observer = await connect(`etcd://${a},${b}`);
    const first = await candidate.election('board').campaign({ value: 'first' });
    const seen: unknown[] = [];
    for await (const leader of observer
      .election('board')
      .observe({ signal: AbortSignal.timeout(20_000) })) {
      if (!leader) continue;
      if (seen.push(leader.value) === 2) break;
      // The observer is waiting for its watch by then.
      void pause(500).then(async () => {
        link.cut();
        await first.release();
        await candidate.election('board').campaign({ value: 'second' });
      });
    }
    expect(seen).toEqual(['first', 'second']);
  });
});

test('an idle server does not poll an embedded store', async () => {
  const clock = new ManualClock();
  await using fixture = await ServerFixture.open({ clock });
  await fixture.client().unary(KV.Put, { key });
  const range = vi.spyOn(fixture.kv, 'range');
  clock.advance(10_000);
  await turn();
  expect(range).not.toHaveBeenCalled();
});

describe.skipIf(!installed('etcd'))('tenants in front of etcd', { timeout: 60_000 }, () => {
  async function start(quotaBytes: number, tenantLimits = {}) {
    const etcd = untilEnd(await startEtcd({ args: ['--quota-backend-bytes', String(quotaBytes)] }));
    const fixture = await (await serverAt(etcd.port, { tenantLimits })).withAccessControl();
    const root = await fixture.as('root');
    const add = async (name: string): Promise<GrpcClient> => {
      await root.unary(Auth.UserAdd, { name, password: 'pw' });
      await root.unary(Auth.UserGrantRole, { user: name, role: 'root' });
      const { token } = await root.unary(Auth.Authenticate, { name, password: 'pw' });
      return fixture.client({ metadata: [['token', token]], deadlineMs: 40_000 });
    };
    return { etcd, root, loud: await add('loud/x'), quiet: await add('quiet/x') };
  }

  test('by default, rewrites of a large value stop only their tenant, until a compaction', async () => {
    const { root, loud, quiet } = await start(128 * MIB);
    await loud.unary(KV.Put, { key, value: new Uint8Array(MIB) });
    const rewrite = { key, ignoreValue: true };
    const { responses } = await loud.unary(KV.Txn, { success: [{ requestPut: rewrite }] });
    expect(responses[0]!.responsePut!.prevKv).toBeUndefined();
    const refusals = await Promise.all(
      Array.from({ length: 200 }, () => refusedCall(loud, KV.Put, rewrite)),
    );
    await quiet.unary(LeaseService.LeaseGrant, { TTL: 60 });
    const { header } = await quiet.unary(KV.Put, { key });
    expect(refusals.at(-1)).toEqual({
      code: RESOURCE_EXHAUSTED,
      message: expect.stringContaining('--tenant-revision-bytes'),
    });
    expect(refusals.filter((refusal) => !refusal).length).toBeGreaterThan(50);
    await root.unary(KV.Compact, { revision: header!.revision });
    await loud.unary(KV.Put, rewrite);
  });

  test.each(['deletes', 'ends of leases'])('%s count, and are never refused', async (how) => {
    const { loud, quiet } = await start(16 * MIB, { revisionBytes: 4 * MIB });
    const long = new Uint8Array(MIB / 8).fill(1);
    let rounds = 0;
    for (; rounds < 200; rounds++) {
      const { ID } = await loud.unary(LeaseService.LeaseGrant, { TTL: 60 });
      if (await refusedCall(loud, KV.Put, { key: long, lease: ID })) break;
      if (how === 'deletes') await loud.unary(KV.DeleteRange, { key: long });
      else await loud.unary(LeaseService.LeaseRevoke, { ID });
    }
    await quiet.unary(KV.Put, { key });
    // Each round writes the key twice.
    expect(rounds).toBe(15);
  });

  test('root deletes a user of a full etcd, for all servers', async () => {
    const { etcd, root, loud } = await start(2 * MIB);
    const value = new Uint8Array(MIB / 2);
    // Writes that arrive together take etcd beyond its quota.
    await Promise.all(Array.from({ length: 20 }, () => refusedCall(loud, KV.Put, { key, value })));
    await eventually(
      async () => !!(await refusedCall(loud, KV.Put, { key, value })),
      'a full etcd',
    );
    expect((await refusedCall(root, KV.Put, { key }))?.message).toContain('space exceeded');
    await root.unary(Auth.UserDelete, { name: 'loud/x' });
    expect((await refusedCall(loud, KV.Range, { key }))?.message).toContain('invalid auth token');
    const other = await (await serverAt(etcd.port)).as('root');
    expect((await other.unary(Auth.UserList, {})).users).toEqual(['ann', 'eve', 'quiet/x', 'root']);
  });
});

test.skipIf(!installed('etcd'))(
  'a tenant at its limit of history still releases its locks',
  async () => {
    const etcd = untilEnd(await startEtcd());
    const fixture = await serverAt(etcd.port, { tenantLimits: { revisionBytes: 10_000 } });
    const root = await (await fixture.withAccessControl()).as('root');
    await root.unary(Auth.UserAdd, { name: 'shop/sam', password: 'secret' });
    await root.unary(Auth.UserGrantRole, { user: 'shop/sam', role: 'root' });
    const kv = untilEnd(await openKv(`etcd://shop%2Fsam:secret@127.0.0.1:${fixture.server.port}`));
    const locks = untilEnd(await connect(etcdBackend(kv)));
    const grant = await locks.acquire('job');
    const fill = async (): Promise<never> => {
      for (;;) await kv.txn({ success: [{ type: 'put', key }] });
    };
    await expect(fill()).rejects.toThrow('--tenant-revision-bytes');
    await grant.release();
    expect((await locks.inspect('job')).holder).toBeUndefined();
  },
);
