/** Tests the channel on real etcd with endpoints that fail, stall, or require credentials. */
import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { locate } from '../../../../../scripts/packages.mjs';
import { freePort, freshDirectory, installed } from '../../../../../test/support/servers/daemon.ts';
import {
  type Etcd,
  startEtcd,
  startEtcdCluster,
} from '../../../../../test/support/servers/etcd.ts';
import { startProxy } from '../../../../../test/support/servers/proxy.ts';
import { within } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import { type Clock, ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { systemClock } from '../../../../holdfast/src/base/node/system.ts';
import type { Kv } from '../contract.ts';
import type { EtcdOptions } from './config.ts';
import { open } from './open.ts';

/** A connection checks every second whether it should ping. That alarm never fires here, so no ping can end a wait. */
const clockWithoutPings: Clock = {
  ...systemClock,
  wakeAt: (atMs, ...rest) =>
    atMs - systemClock.now() > 750 ? () => {} : systemClock.wakeAt(atMs, ...rest),
};

async function opened(url: string, options: EtcdOptions = {}): Promise<Kv> {
  const kv = await open(url, options);
  onTestFinished(() => kv.close());
  return kv;
}

function put(kv: Kv, name: string): Promise<unknown> {
  return kv.txn({ success: [{ type: 'put', key: utf8(name) }] });
}

describe.skipIf(!installed('etcd', 'etcdctl', 'openssl'))('with a real etcd', () => {
  it('an endpoint that refuses connections is skipped', async () => {
    const server = await startEtcd();
    onTestFinished(() => server.stop());
    const kv = await opened(`etcd://127.0.0.1:${await freePort()},127.0.0.1:${server.port}`);
    await put(kv, 'x');
    expect((await kv.range({ key: utf8('x') })).count).toBe(1);
  });

  it('a server without TLS is reported as such, and not as a timeout', async () => {
    const server = await startEtcd();
    onTestFinished(() => server.stop());
    await expect(
      open(`etcds://127.0.0.1:${server.port}`, { callTimeout: 3_000 }),
    ).rejects.toMatchObject({ code: 'unavailable', message: expect.stringContaining('TLS') });
  });

  it('calls and watches move away from a stalled member without waiting for a ping', async () => {
    const cluster = await startEtcdCluster();
    onTestFinished(() => cluster.stop());
    const [stalled] = cluster.members;
    const url = `etcd://${cluster.urls.map((one) => new URL(one).host).join(',')}`;
    const kv = await opened(url, { attemptTimeout: 500, clock: clockWithoutPings });
    const watch = kv.watch({ key: utf8('seen') });
    await watch.created;
    await put(kv, 'x');
    onTestFinished(() => stalled!.signal('SIGCONT'));
    await stalled!.stopProcess();
    // A read may be retried at another member, even if the stalled member was the leader.
    await kv.range({ key: utf8('x') });
    const other = await opened(`etcd://${new URL(cluster.urls[1]!).host}`);
    await put(other, 'seen');
    const step = await watch[Symbol.asyncIterator]().next();
    expect(step.done).toBe(false);
    await watch.close();
  });

  it('replaces an unresponsive connection, even with a single endpoint', async () => {
    const server = await startEtcd();
    onTestFinished(() => server.stop());
    const proxy = await startProxy(server.port);
    onTestFinished(() => proxy.close());
    const clock = { ...systemClock };
    const kv = await opened(`etcd://127.0.0.1:${proxy.port}`, { attemptTimeout: 500, clock });
    const direct = await opened(`etcd://127.0.0.1:${server.port}`);
    const watch = kv.watch({ key: utf8('seen') });
    await watch.created;
    const { id } = await kv.grantLease({ ttlMs: 60_000 });
    proxy.silence();
    await expect(kv.keepAlive(id)).rejects.toMatchObject({ outcome: 'unknown' });
    // A ping has found the silence. No later call may need another one.
    clock.wakeAt = clockWithoutPings.wakeAt;
    await kv.keepAlive(id);
    await put(kv, 'x');
    await put(direct, 'seen');
    expect((await watch[Symbol.asyncIterator]().next()).done).toBe(false);
  });

  it('a renewal leaves a silent connection before its lease ends', async () => {
    const server = await startEtcd();
    onTestFinished(() => server.stop());
    const proxy = await startProxy(server.port);
    onTestFinished(() => proxy.close());
    const kv = await opened(`etcd://127.0.0.1:${proxy.port}`, { attemptTimeout: 600_000 });
    const { id } = await kv.grantLease({ ttlMs: 3_000 });
    proxy.silence();
    await expect(kv.keepAlive(id)).rejects.toMatchObject({ code: 'unavailable' });
  });

  it('every call obeys its signal while the server is silent', async () => {
    const server = await startEtcd();
    onTestFinished(() => server.stop());
    const proxy = await startProxy(server.port);
    onTestFinished(() => proxy.close());
    const at = `127.0.0.1:${proxy.port}`;
    // This clock never advances, so only the signal can abort a call.
    const clock = new ManualClock();
    const kv = await opened(`etcd://${at}`, { clock });
    proxy.silence();
    const deaf = createServer(() => {}).listen(0, '127.0.0.1');
    onTestFinished(() => void deaf.close());
    await once(deaf, 'listening');
    const { port } = deaf.address() as AddressInfo;
    const aborting = new AbortController();
    const { signal } = aborting;
    const key = utf8('x');
    const running = [
      kv.txn({ success: [{ type: 'put', key }] }, { signal }),
      kv.range({ key }, { signal }),
      kv.keepAlive(1n, { signal }),
      kv.raiseEpoch(1, { signal }),
      open(`etcd://127.0.0.1:${port}`, { signal, clock }),
      open(`etcd://user:secret@127.0.0.1:${port}`, { signal, clock }),
    ];
    aborting.abort();
    const errors = await Promise.all(running.map((call) => call.catch((error: unknown) => error)));
    for (const error of errors) expect(error).toMatchObject({ code: 'cancelled' });
    await kv.close();
  });

  it('a write on a member that stalls is unknown, not repeated', async () => {
    const cluster = await startEtcdCluster();
    onTestFinished(() => cluster.stop());
    const url = `etcd://${cluster.urls.map((one) => new URL(one).host).join(',')}`;
    const kv = await opened(url, {
      attemptTimeout: 300,
      callTimeout: '10m',
      clock: clockWithoutPings,
    });
    // All members are stalled, so a retry at another member would be visible in the final state.
    const goOn = (): void => {
      for (const member of cluster.members) member.signal('SIGCONT');
    };
    onTestFinished(goOn);
    await Promise.all(cluster.members.map((member) => member.stopProcess()));
    await expect(within(put(kv, 'once'), 'the failure')).rejects.toMatchObject({
      outcome: 'unknown',
    });
    goOn();
    for (const one of cluster.urls) await put(await opened(`etcd://${new URL(one).host}`), 'after');
    const found = await kv.range({ key: utf8('once') });
    expect(found.kvs[0]?.version ?? 1).toBe(1);
  });

  it('a token that the server no longer knows is replaced by a new login', async () => {
    const server = await startEtcd();
    onTestFinished(() => server.stop());
    const ctl = (...args: string[]): void => etcdctl(server, args);
    ctl('user', 'add', 'root:secret');
    ctl('user', 'grant-role', 'root', 'root');
    const at = `127.0.0.1:${server.port}`;
    const early = await opened(`etcd://root:secret@${at}`);
    ctl('auth', 'enable');
    await put(early, 'opened before access control was turned on');
    const kv = await opened(`etcd://root:secret@${at}`);
    await put(kv, 'x');
    await expect(open(`etcd://root:wrong@${at}`)).rejects.toMatchObject({
      code: 'unauthenticated',
    });
    await server.kill();
    // etcd keeps simple tokens in memory only.
    const again = await server.restart();
    onTestFinished(() => again.stop());
    const read = await Promise.all([1, 2, 3].map(() => kv.range({ key: utf8('x') })));
    expect(read.map(({ count }) => count)).toEqual([1, 1, 1]);
    await put(kv, 'y');
  });

  it('with TLS client certificates, only known clients are admitted', async () => {
    const { args, tls } = certificates(freshDirectory('etcd-tls'));
    const server = await startEtcd({ scheme: 'https', args });
    onTestFinished(() => server.stop());
    const url = `etcds://127.0.0.1:${server.port}`;
    const kv = await opened(url, { tls });
    await put(kv, 'x');
    const quick = { callTimeout: 1_000 };
    await expect(open(url, { ...quick, tls: { ca: tls.ca } })).rejects.toThrow();
    await expect(open(url, { ...quick, tls: { cert: tls.cert, key: tls.key } })).rejects.toThrow();
  });
});

function etcdctl(server: Etcd, args: readonly string[]): void {
  const { status, stderr } = spawnSync(
    locate('etcdctl') ?? 'etcdctl',
    ['--endpoints', server.url, ...args],
    { env: { ...process.env, ETCDCTL_API: '3' }, encoding: 'utf8', timeout: 30_000 },
  );
  if (status !== 0) throw new Error(`etcdctl ${args.join(' ')}: ${stderr}`);
}

interface Certificates {
  readonly args: readonly string[];
  readonly tls: { readonly ca: Buffer; readonly cert: Buffer; readonly key: Buffer };
}

/** A certificate authority, and one certificate for both sides. */
function certificates(directory: string): Certificates {
  const file = (name: string): string => join(directory, name);
  const openssl = (...args: string[]): void => {
    const { status, stderr } = spawnSync('openssl', args, { encoding: 'utf8' });
    if (status !== 0) throw new Error(`openssl ${args[0]}: ${stderr}`);
  };
  const ec = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes'];
  writeFileSync(
    file('ext'),
    'subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth\n',
  );
  const ca = ['-keyout', file('ca.key'), '-out', file('ca.crt'), '-subj', '/CN=ca'];
  openssl('req', '-x509', ...ec, ...ca, '-days', '2');
  openssl('req', ...ec, '-keyout', file('key'), '-out', file('csr'), '-subj', '/CN=holdfast');
  const signed = ['-CA', file('ca.crt'), '-CAkey', file('ca.key'), '-CAcreateserial'];
  const out = ['-out', file('crt'), '-days', '2', '-extfile', file('ext')];
  openssl('x509', '-req', '-in', file('csr'), ...signed, ...out);
  return {
    args: [
      ...['--cert-file', file('crt'), '--key-file', file('key')],
      ...['--trusted-ca-file', file('ca.crt'), '--client-cert-auth'],
    ],
    tls: {
      ca: readFileSync(file('ca.crt')),
      cert: readFileSync(file('crt')),
      key: readFileSync(file('key')),
    },
  };
}
