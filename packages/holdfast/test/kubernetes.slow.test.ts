/**
 * Tests `holdfast/kubernetes` against a real API server, using the permissions in the Role that we
 * ship.
 */
import { execFile } from 'node:child_process';
import { rmSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { MAIN } from '#support/cli.ts';
import { freshDirectory, installed } from '#support/servers/daemon.ts';
import { type Cluster, LEASES, startKubernetes } from '#support/servers/kubernetes.ts';
import { clockWithoutTimeouts, eventually } from '#support/waiting.ts';
import { systemClock } from '../src/base/node/system.ts';
import { guardFiles } from '../src/guard/file/index.ts';
import { LeaseApi } from '../src/integrations/kubernetes/api.ts';
import { Candidate } from '../src/integrations/kubernetes/candidate.ts';
import { parseClusterUrl } from '../src/integrations/kubernetes/connect.ts';
import {
  connectKubernetes,
  type KubernetesLockClient,
  type KubernetesOptions,
} from '../src/integrations/kubernetes/index.ts';
import { type Lease, toObjectName } from '../src/integrations/kubernetes/lease.ts';

const UNSUPPORTED = { code: 'unsupported' };

test('a URL specifies the namespace and the options', () => {
  expect(parseClusterUrl('kubernetes://')).toEqual({ tokenOffset: 0 });
  expect(parseClusterUrl('kubernetes://a/?tokenOffset=1e14&backendId=b')).toEqual({
    namespace: 'a',
    tokenOffset: 1e14,
    backendId: 'b',
  });
  expect(() => parseClusterUrl('kubernetes://a?offset=1')).toThrow('Unknown option "offset"');
});

// The cases run one at a time, because on a busy machine one case's requests would delay another's
// renewals past their TTL.
describe.skipIf(!installed('kube-apiserver', 'etcd'))('Leases (needs kube-apiserver, etcd)', () => {
  let cluster: Cluster;
  const clients: KubernetesLockClient[] = [];
  beforeAll(async () => {
    cluster = await startKubernetes();
  });
  afterAll(async () => {
    await Promise.all(clients.map((client) => client.close()));
    await cluster?.stop();
  });

  async function open(options: KubernetesOptions = {}): Promise<KubernetesLockClient> {
    const client = await connectKubernetes({
      kubeConfig: cluster.loadConfig(),
      ttl: '5s',
      log: () => {},
      ...options,
    });
    clients.push(client);
    return client;
  }
  const read = (name: string) => cluster.call('GET', `${LEASES}/${toObjectName(name)}`);

  test("a nonblocking acquire replaces a crashed holder without trusting that holder's clock", async () => {
    const client = await open();
    const spec = {
      holderIdentity: 'go',
      leaseDurationSeconds: 1,
      renewTime: '2001-01-01T00:00:00.000000Z',
    };
    await cluster.call('POST', LEASES, { metadata: { name: 'crashed' }, spec });
    expect(await client.tryAcquire('crashed')).toBeUndefined();
    await pause(6_100);
    expect(await client.tryWithLock('crashed', () => {})).toMatchObject({ ran: true });
    expect((await read('crashed')).spec.holderIdentity).toBe('');
  });

  test("deleting a Lease revokes its holder's grant before the next candidate takes over", async () => {
    const locks = await open();
    const other = await locks.acquire('kept');
    const first = await locks.election('deleted').campaign();
    const next = (await open()).election('deleted').campaign();
    await eventually(
      async () => Number((await read('deleted')).metadata.resourceVersion) > first.token,
      'a renewal',
    );
    await cluster.call('DELETE', `${LEASES}/deleted`);
    expect((await next).token).toBeGreaterThan(first.token);
    expect(first.signal.reason).toMatchObject({ details: { reason: 'broken' } });
    expect(other.held).toBe(true);
  });

  test('`holdfast run` and `holdfast lead` work with a Lease', async () => {
    const env = {
      ...process.env,
      KUBECONFIG: cluster.configPath,
      HOLDFAST_URL: 'kubernetes://shop?tokenOffset=1e14',
    };
    const run = (...args: string[]) =>
      promisify(execFile)(process.execPath, [MAIN, ...args, '--', 'printenv', 'HOLDFAST_TOKEN'], {
        env,
        timeout: 40_000,
      });
    for (const command of ['run', 'lead']) {
      expect(Number((await run(command, 'command')).stdout)).toBeGreaterThan(1e14);
    }
    expect((await read('command')).spec.holderIdentity).toBe('');
    await expect(run('run', 'command', '--shared')).rejects.toThrow('only support elections');
  });

  test('contenders take turns with increasing tokens', async () => {
    const [a, b] = [await open(), await open()];
    const tokens: number[] = [];
    const contend = (locks: KubernetesLockClient) =>
      locks.withLock('orders/42', async ({ token }) => {
        tokens.push(token);
        await pause(100);
        expect(tokens.at(-1)).toBe(token);
      });
    await Promise.all([a, a, a, b, b, b].map(contend));
    expect(tokens).toEqual([...new Set(tokens)].sort((x, y) => x - y));
    await expect(read('orders/42')).rejects.toThrow(/^404/);
  });

  test('different names get different Leases, and `close` releases all of them', async () => {
    // `close` normally gives up after 1.5 s and lets the remaining Leases expire. A busy API server
    // needs longer for this many, so we disable timeouts.
    const locks = await open({ clock: clockWithoutTimeouts, ttl: '1m' });
    const names = ['a/b', 'a-b', 'A/b', 'ü', '-', 'a..b', 'x'.repeat(300), ...'0123456789'];
    await Promise.all(names.map((name) => locks.acquire(name)));
    await locks.close();
    await expect(read('ü')).rejects.toThrow(/^404/);
  });

  test('close releases a Lease with the default settings', async () => {
    const locks = await connectKubernetes({ kubeConfig: cluster.loadConfig() });
    await locks.acquire('closed');
    await locks.close();
    await expect(read('closed')).rejects.toThrow(/^404/);
  });

  test("adding an annotation to a Lease doesn't make its leader step down", async () => {
    const leadership = await (await open({ holder: 'ada', ttl: '1m' }))
      .election('seen')
      .campaign({ value: 'a' });
    const { token } = leadership;
    expect((await read('seen')).metadata.resourceVersion).toBe(String(token));
    const election = (await open()).election('seen');
    const leaders = election.observe();
    expect((await leaders.next()).value).toEqual({ holder: 'ada', value: 'a', token });
    await cluster.call('PATCH', `${LEASES}/seen`, { metadata: { annotations: { team: 'x' } } });
    await leadership.proclaim('b');
    expect(await election.leader()).toEqual({ holder: 'ada', value: 'b', token });
    await expect(election.campaign({ waitTimeout: '2s' })).rejects.toMatchObject({
      code: 'not-acquired',
    });
    await leadership.resign();
    expect(await leaders.next()).toEqual({ done: false, value: undefined });
    expect((await read('seen')).metadata.annotations).toEqual({ team: 'x' });
  });

  test('a guard rejects a holder whose Lease has been taken over', async ({ onTestFinished }) => {
    const locks = await open({ ttl: '1m' });
    const directory = freshDirectory('leases');
    onTestFinished(() => rmSync(directory, { recursive: true }));
    await using files = await guardFiles(directory, { locks, lock: 'data' });
    const old = await locks.acquire('data');
    await cluster.call('DELETE', `${LEASES}/data`);
    await files.withLock('data', (dir) => dir.write('a', 'new'));
    await expect(files.withFence(old, (dir) => dir.write('a', 'old'))).rejects.toMatchObject({
      code: 'stale-token',
    });
    const grant = await locks.acquire('data');
    await old.release();
    expect((await read('data')).metadata.resourceVersion).toBe(String(grant.token));
    await expect(files.withLock(['a', 'b'], () => {})).rejects.toMatchObject(UNSUPPORTED);
    // @ts-expect-error The types only allow one name, but JavaScript can still pass a list.
    await expect(locks.acquire(['a', 'b'])).rejects.toMatchObject(UNSUPPORTED);
  });

  test('a candidate recovers from lost responses', async () => {
    let saves = 0;
    class LossyApi extends LeaseApi {
      override async save(lease: Lease, signal: AbortSignal): Promise<Lease | undefined> {
        const saved = await super.save(lease, signal);
        if (saved && saves++ % 2 === 0) throw new Error('lost');
        return saved;
      }
    }
    const context = {
      api: new LossyApi(cluster.loadConfig(), 'shop'),
      clock: systemClock,
      tokenOffset: 0,
    };
    const create = (identity: string) =>
      new Candidate(context, 'lossy', { identity, holder: 'a', ttlMs: 60_000 });
    const [first, second, signal] = [create('1'), create('2'), AbortSignal.timeout(30_000)];
    await expect(first.tryAcquire(signal)).rejects.toThrow('lost');
    expect(await first.tryAcquire(signal)).toBe(
      Number((await read('lossy')).metadata.resourceVersion),
    );
    await expect(first.renew(signal)).rejects.toThrow('lost');
    expect(await first.renew(signal)).toBe(true);
    await first.release(signal);
    await expect(second.tryAcquire(signal)).rejects.toThrow('lost');
    await second.release(signal);
    await expect(read('lossy')).rejects.toThrow(/^404/);
  });

  test('the error names the missing permissions', async () => {
    const openAs = async (name: string, from: string, to: string) =>
      open({
        kubeConfig: cluster.loadConfig(
          await cluster.addAccount(name, (yaml) => yaml.replace(from, to)),
        ),
      });
    await expect(openAs('reader', ', update, delete', '')).rejects.toThrow(
      'isn\'t allowed to update, delete leases.coordination.k8s.io in the namespace "shop"',
    );
    const locks = await openAs('narrow', '[leases]', '[leases]\n    resourceNames: [allowed]');
    await expect(locks.acquire('other')).rejects.toMatchObject({
      code: 'permission-denied',
      message: expect.stringContaining("isn't allowed to get leases"),
    });
  });

  test("a resource version that's too large to use as a token is rejected", async () => {
    const locks = await open({ tokenOffset: Number.MAX_SAFE_INTEGER });
    await expect(locks.acquire('large')).rejects.toMatchObject(UNSUPPORTED);
    await locks.close();
    await expect(read('large')).rejects.toThrow(/^404/);
  });
});
