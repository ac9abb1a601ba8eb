/** Tests the channel on real etcd with endpoints that fail, stall, or require credentials. */

import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import { setImmediate, setTimeout } from 'node:timers/promises';
import type { EtcdOptions } from 'holdfast';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { freePort, installed } from '#support/servers/daemon.ts';
import { etcdctl, etcdUrl, startEtcd, startEtcdCluster } from '#support/servers/etcd.ts';
import { PASSWORD, requireLogins } from '#support/servers/etcd-users.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { within } from '#support/waiting.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { openKv, putKey, readKeys } from '../../test/kv/helpers.ts';
import type { Kv } from '../kv/contract.ts';
import { MemberConnection } from './grpc/member-connection.ts';
import { AUTHENTICATE } from './grpc/messages.ts';

const NEVER = new AbortController().signal;

async function opened(url: string, options: EtcdOptions = {}): Promise<Kv> {
  const kv = await openKv(url, options);
  onTestFinished(() => kv.close());
  return kv;
}

describe.skipIf(!installed('etcd', 'etcdctl'))('with a real etcd', () => {
  it('skips an endpoint that refuses connections', async () => {
    const server = await startEtcd();
    onTestFinished(() => server.stop());
    const kv = await opened(`etcd://127.0.0.1:${await freePort()},127.0.0.1:${server.port}`);
    await putKey(kv, 'x');
    expect(await readKeys(kv, 'x')).toHaveLength(1);
  });

  it('names the address and the reason when no member can be reached', async () => {
    const address = `127.0.0.1:${await freePort()}`;
    await expect(openKv(`etcd://${address}`, { callTimeout: 500 })).rejects.toMatchObject({
      code: 'unavailable',
      outcome: 'rejected',
      message: `Can't connect to etcd at ${address}: connect ECONNREFUSED ${address}`,
    });
  });

  it('sends a write to the next member if the current one died while the client was idle', async () => {
    await using etcd = await startEtcd();
    const proxy = await startProxy(etcd.port);
    const kv = await opened(`etcd://127.0.0.1:${proxy.port},127.0.0.1:${etcd.port}`);
    await proxy.close();
    // Give the client a moment to see that its connection was closed.
    await setTimeout(250);
    await putKey(kv, 'x');
    expect(await readKeys(kv, 'x')).toMatchObject([{ version: 1 }]);
  });

  it("reports an unknown outcome, and doesn't retry, if a write's response is lost", async () => {
    await using etcd = await startEtcd();
    await using proxy = await startProxy(etcd.port);
    const kv = await opened(`etcd://127.0.0.1:${proxy.port},127.0.0.1:${etcd.port}`);
    proxy.loseResponses(/only-once/, 1);
    await expect(putKey(kv, 'only-once')).rejects.toMatchObject({ outcome: 'unknown' });
    await putKey(kv, 'after');
    expect((await readKeys(kv, 'only-once'))[0]?.version ?? 1).toBe(1);
  });

  it('connects through a Unix socket', async () => {
    await using etcd = await startEtcd();
    const path = join(etcd.directory, 'socket');
    const relay = createServer((socket) => pipeline(socket, connect(etcd.port), socket, () => {}));
    onTestFinished(() => void relay.close());
    await once(relay.listen(path), 'listening');
    expect(await putKey(await opened(`etcd+unix:${path}`), 'x')).toBe(2);
  });

  it('logs in again when a watch or a renewal finds that the auth token has expired', async () => {
    const etcd = await startEtcd({ args: ['--bcrypt-cost', '4'] });
    onTestFinished(() => etcd.stop());
    etcdctl(etcd, 'user', 'add', 'root:secret');
    etcdctl(etcd, 'user', 'grant-role', 'root', 'root');
    etcdctl(etcd, 'auth', 'enable');
    const url = `etcd://root:secret@127.0.0.1:${etcd.port}`;
    const [watching, renewing] = [await opened(url), await opened(url)];
    const { id } = await renewing.grantLease({ ttlMs: 60_000 });
    // Turning authentication off and on invalidates all tokens.
    etcdctl(etcd, '--user', 'root:secret', 'auth', 'disable');
    etcdctl(etcd, 'auth', 'enable');

    const watch = watching.watch({ key: utf8('seen') }, NEVER)[Symbol.asyncIterator]();
    await watch.next();
    await expect.poll(() => renewing.keepAlive(id)).toMatchObject({ id });
    await putKey(renewing, 'seen');
    expect((await watch.next()).value.events).toHaveLength(1);
  });

  it('can add a watch to a stream that was opened with an auth token that has since expired', async () => {
    await using etcd = await startEtcd({ args: ['--bcrypt-cost', '4'] });
    etcdctl(etcd, 'user', 'add', 'root:secret');
    etcdctl(etcd, 'user', 'grant-role', 'root', 'root');
    etcdctl(etcd, 'auth', 'enable');
    const kv = await opened(`etcd://root:secret@127.0.0.1:${etcd.port}`);
    const first = kv.watch({ key: utf8('seen') }, NEVER)[Symbol.asyncIterator]();
    await first.next();
    etcdctl(etcd, '--user', 'root:secret', 'auth', 'disable');
    etcdctl(etcd, 'auth', 'enable');
    await putKey(kv, 'logs in again');

    const second = kv.watch({ key: utf8('seen') }, NEVER)[Symbol.asyncIterator]();
    await second.next();
    await putKey(kv, 'seen');
    for (const watch of [first, second]) expect((await watch.next()).value.events).toHaveLength(1);
  });

  it("fails only the watch that the user isn't allowed to start", async () => {
    await using etcd = await startEtcd({ args: ['--bcrypt-cost', '4'] });
    requireLogins(etcd, { app: ['shop/', '.holdfast/'] });
    const kv = await opened(`etcd://app:${PASSWORD}@127.0.0.1:${etcd.port}`);
    const allowed = kv.watch({ key: utf8('shop/a') }, NEVER)[Symbol.asyncIterator]();
    await allowed.next();

    const denied = kv.watch({ key: utf8('bank/a') }, NEVER)[Symbol.asyncIterator]();
    await expect(denied.next()).rejects.toMatchObject({ code: 'permission-denied' });
    await putKey(kv, 'shop/a');
    expect((await allowed.next()).value.events).toHaveLength(1);
  });

  it.each([
    ['unauthenticated', ['user', 'delete', 'app']],
    ['permission-denied', ['user', 'revoke-role', 'app', 'app']],
  ])('fails a watch with %s if its user loses access before it reconnects', async (code, args) => {
    await using etcd = await startEtcd({ args: ['--bcrypt-cost', '4'] });
    await using proxy = await startProxy(etcd.port);
    requireLogins(etcd, { app: ['shop/', '.holdfast/'] });
    const kv = await opened(`etcd://app:${PASSWORD}@127.0.0.1:${proxy.port}`);
    const watch = kv.watch({ key: utf8('shop/a') }, NEVER)[Symbol.asyncIterator]();
    await watch.next();

    etcdctl(etcd, '--user', `root:${PASSWORD}`, ...args);
    proxy.cut();
    await expect(within(watch.next(), 'the watch to fail')).rejects.toMatchObject({ code });
  });

  it('fails over from an unresponsive member even if every caller gives up before the attempt times out', async () => {
    await using etcd = await startEtcd();
    await using proxy = await startProxy(etcd.port);
    const clock = new ManualClock();
    const kv = await opened(`etcd://127.0.0.1:${proxy.port},127.0.0.1:${etcd.port}`, { clock });
    proxy.silence();
    const read = (signal: AbortSignal): Promise<unknown> =>
      kv.txn({ success: [{ type: 'range', key: utf8('x') }] }, { signal });

    await expect(read(AbortSignal.timeout(50))).rejects.toThrow();
    clock.advance(2_000);
    await setImmediate();
    // The clock has stopped again, so this read only succeeds if it starts on the other member.
    await read(AbortSignal.timeout(5_000));
  });

  it("moves a watch away from a member that's connected but no longer serves reads", async () => {
    await using etcd = await startEtcd();
    await using proxy = await startProxy(etcd.port);
    const clock = new ManualClock();
    const url = `etcd://127.0.0.1:${proxy.port},127.0.0.1:${etcd.port}`;
    // A long timeout keeps gRPC's own pings, which use the real clock, from noticing the silence.
    const kv = await opened(url, { clock, attemptTimeout: '10m', callTimeout: '1h' });
    const watch = kv.watch({ key: utf8('seen') }, NEVER)[Symbol.asyncIterator]();
    await watch.next();
    proxy.silence();
    await putKey(await opened(etcdUrl(etcd)), 'seen');

    // The first advance starts the client's health check, and the second one makes it time out.
    for (const ms of [5_000, 600_000]) {
      clock.advance(ms);
      await setImmediate();
    }
    const advancing = setInterval(() => clock.advance(10), 50);
    onTestFinished(() => clearInterval(advancing));
    expect((await within(watch.next(), 'the event')).value.events).toHaveLength(1);
  });

  it('fails with `unavailable` if etcd keeps rejecting fresh auth tokens', async () => {
    await using etcd = await startEtcd({ args: ['--bcrypt-cost', '4'] });
    requireLogins(etcd, {});
    const kv = await opened(`etcd://root:${PASSWORD}@127.0.0.1:${etcd.port}`);
    const { unary } = MemberConnection.prototype;
    // With JWTs, this happens when a script makes several changes to etcd's users in a row.
    const spy = vi.spyOn(MemberConnection.prototype, 'unary');
    onTestFinished(() => spy.mockRestore());
    spy.mockImplementation(function (this: MemberConnection, method, request, options) {
      const headers = method === AUTHENTICATE ? [] : [['token', 'expired.1'] as const];
      return unary.call(this, method, request, { ...options, headers });
    });
    await expect(putKey(kv, 'x')).rejects.toMatchObject({
      code: 'unavailable',
      outcome: 'rejected',
    });
    spy.mockRestore();
    await putKey(kv, 'x');
  });

  it('calls and watches move away from a stalled member', async () => {
    const cluster = await startEtcdCluster();
    onTestFinished(() => cluster.stop());
    const [stalled] = cluster.members;
    const url = etcdUrl(...cluster.members);
    const kv = await opened(url, { attemptTimeout: 500 });
    const watch = kv.watch({ key: utf8('seen') }, NEVER)[Symbol.asyncIterator]();
    await watch.next();
    await putKey(kv, 'x');
    onTestFinished(() => stalled!.signal('SIGCONT'));
    await stalled!.stopProcess();
    // A read may be retried at another member, even if the stalled member was the leader.
    await readKeys(kv, 'x');
    const other = await opened(etcdUrl(cluster.members[1]!));
    await putKey(other, 'seen');
    expect((await watch.next()).value.events).toHaveLength(1);
  });

  it('replaces an unresponsive connection, even with a single endpoint', async () => {
    const server = await startEtcd();
    onTestFinished(() => server.stop());
    const proxy = await startProxy(server.port);
    onTestFinished(() => proxy.close());
    const kv = await opened(`etcd://127.0.0.1:${proxy.port}`, { attemptTimeout: 500 });
    const direct = await opened(`etcd://127.0.0.1:${server.port}`);
    const watch = kv.watch({ key: utf8('seen') }, NEVER)[Symbol.asyncIterator]();
    await watch.next();
    const { id } = await kv.grantLease({ ttlMs: 60_000 });
    proxy.silence();
    await expect(kv.keepAlive(id)).rejects.toMatchObject({ outcome: 'unknown' });
    await kv.keepAlive(id);
    await putKey(kv, 'x');
    await putKey(direct, 'seen');
    expect((await watch.next()).value.events).toHaveLength(1);
  });

  it('a renewal on an unresponsive connection times out based on its TTL, not the attempt timeout', async () => {
    const server = await startEtcd();
    onTestFinished(() => server.stop());
    const proxy = await startProxy(server.port);
    onTestFinished(() => proxy.close());
    const kv = await opened(`etcd://127.0.0.1:${proxy.port}`, { attemptTimeout: 600_000 });
    const { id } = await kv.grantLease({ ttlMs: 3_000 });
    proxy.silence();
    await expect(kv.keepAlive(id)).rejects.toMatchObject({ code: 'unavailable' });
  });

  it('a signal aborts every kind of call while the server is unresponsive', async () => {
    const server = await startEtcd();
    onTestFinished(() => server.stop());
    const proxy = await startProxy(server.port);
    onTestFinished(() => proxy.close());
    const at = `127.0.0.1:${proxy.port}`;
    // This clock never advances, so only the signal can abort a call.
    const clock = new ManualClock();
    const kv = await opened(`etcd://${at}`, { clock });
    proxy.silence();
    const unresponsive = createServer(() => {}).listen(0, '127.0.0.1');
    onTestFinished(() => void unresponsive.close());
    await once(unresponsive, 'listening');
    const { port } = unresponsive.address() as AddressInfo;
    const aborting = new AbortController();
    const { signal } = aborting;
    const key = utf8('x');
    const running = [
      kv.txn({ success: [{ type: 'put', key }] }, { signal }),
      kv.txn({ success: [{ type: 'range', key }] }, { signal }),
      kv.keepAlive(1n, { signal }),
      kv.raiseEpoch(1, { signal }),
      openKv(`etcd://127.0.0.1:${port}`, { signal, clock }),
      openKv(`etcd://user:secret@127.0.0.1:${port}`, { signal, clock }),
    ];
    aborting.abort();
    const errors = await Promise.all(running.map((call) => call.catch((error: unknown) => error)));
    for (const error of errors) expect(error).toMatchObject({ code: 'cancelled' });
    await kv.close();
  });

  it("a write to a stalled member has an unknown outcome, and isn't retried", async () => {
    const cluster = await startEtcdCluster();
    onTestFinished(() => cluster.stop());
    const url = etcdUrl(...cluster.members);
    const kv = await opened(url, {
      attemptTimeout: 300,
      callTimeout: '10m',
    });
    // All members are stalled, so a retry at another member would be visible in the final state.
    const resume = (): void => {
      for (const member of cluster.members) member.signal('SIGCONT');
    };
    onTestFinished(resume);
    await Promise.all(cluster.members.map((member) => member.stopProcess()));
    await expect(within(putKey(kv, 'once'), 'the failure')).rejects.toMatchObject({
      outcome: 'unknown',
    });
    resume();
    for (const member of cluster.members) await putKey(await opened(etcdUrl(member)), 'after');
    const [found] = await readKeys(kv, 'once');
    expect(found?.version ?? 1).toBe(1);
  });

  it('logs in again when etcd turns on authentication or restarts and loses its auth tokens', async () => {
    const server = await startEtcd();
    onTestFinished(() => server.stop());
    const ctl = (...args: string[]): void => void etcdctl(server, ...args);
    ctl('user', 'add', 'root:secret');
    ctl('user', 'grant-role', 'root', 'root');
    const at = `127.0.0.1:${server.port}`;
    const early = await opened(`etcd://root:secret@${at}`);
    ctl('auth', 'enable');
    await putKey(early, 'opened before access control was turned on');
    const kv = await opened(`etcd://root:secret@${at}`);
    await putKey(kv, 'x');
    await expect(openKv(`etcd://root:wrong@${at}`)).rejects.toMatchObject({
      code: 'unauthenticated',
    });
    await server.kill();
    // etcd keeps simple tokens in memory only.
    const again = await server.restart();
    onTestFinished(() => again.stop());
    const read = await Promise.all([1, 2, 3].map(() => readKeys(kv, 'x')));
    expect(read.map(({ length }) => length)).toEqual([1, 1, 1]);
    await putKey(kv, 'y');
  });
});
