/** Tests how the backend connects to a standalone Redis server, Sentinel, and Cluster. */

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { Cluster, Redis as IoRedis } from 'ioredis';
import { createClient, createClientPool, createCluster, createSentinel, RESP_TYPES } from 'redis';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { Authority } from '#support/servers/certificate-authority.ts';
import { freePort, installed } from '#support/servers/daemon.ts';
import { startProxy } from '#support/servers/proxy.ts';
import {
  type Redis,
  type RedisCluster,
  type Sentinel,
  startRedis,
  startRedisCluster,
  startSentinel,
} from '#support/servers/redis.ts';
import type { Connector } from '../link.ts';
import { createConnector, type RedisTarget } from './connector.ts';

const host = '127.0.0.1';
const password = 'secret';
/** This key's slot is on the last node of the cluster. */
const key = 'a';
const IO = { lazyConnect: true, keyPrefix: 'app:', stringNumbers: true };
const NODE = {
  keyPrefix: 'app:',
  commandOptions: { typeMapping: { [RESP_TYPES.BLOB_STRING]: Buffer } },
};

async function linkBy(connector: Connector, signal = AbortSignal.timeout(10_000)) {
  const ends: unknown[] = [];
  const link = await connector({ key, signal, onEnd: (error) => ends.push(error) });
  onTestFinished(link.close);
  return { ...link, ends };
}

const linkTo = async (target: string | RedisTarget, signal?: AbortSignal) =>
  await linkBy(await createConnector(target), signal);

it.each([
  'redis://:secret@a/b',
  'redis://a:port',
  'redis://a:70000',
  'redis+sentinel://a',
  'redis:a',
  'redis://a?password=secret',
])('rejects the URL %s without revealing its password', async (url) => {
  const message = expect.not.stringContaining(password);
  await expect(createConnector(url)).rejects.toMatchObject({ code: 'invalid-argument', message });
});

it('rejects a pool', async () => {
  await expect(createConnector(createClientPool() as never)).rejects.toThrow('Pass the URL');
});

describe.skipIf(!installed('redis-server', 'openssl'))('on real servers', () => {
  let server: Redis;
  let sentinel: Sentinel;
  let cluster: RedisCluster;
  let dead: number;
  beforeAll(async () => {
    server = await startRedis({ password });
    sentinel = await startSentinel(server, { password });
    cluster = await startRedisCluster({ password });
    dead = await freePort();
  });
  afterAll(() => Promise.all([server, sentinel, cluster].map((each) => each?.stop())));

  type Nat = Record<string, { host: string; port: number }>;
  const seeds = (live: Redis) => [dead, live.port].map((port) => ({ host, port }));
  const TARGETS: Record<string, (nat: Nat) => string | RedisTarget> = {
    'a URL': () => `${server.url}/3?family=4`,
    'a Sentinel URL': () => `${sentinel.url.replace('@', `@${host}:${dead},`)}/3`,
    'a cluster URL': () => cluster.url,
    ioredis: () => new IoRedis(`${server.url}/3`, IO),
    'ioredis with Sentinel': (natMap) =>
      new IoRedis({
        ...IO,
        sentinels: seeds(sentinel),
        name: sentinel.name,
        sentinelPassword: password,
        password,
        db: 3,
        natMap,
      }),
    'ioredis with a cluster': (natMap) =>
      new Cluster(seeds(cluster.nodes[0]!), {
        lazyConnect: true,
        natMap,
        redisOptions: { ...IO, password },
      }),
    redis: () => createClient({ ...NODE, url: `${server.url}/3` }),
    'redis with Sentinel': (nodeAddressMap) =>
      createSentinel({
        ...NODE,
        name: sentinel.name,
        sentinelRootNodes: seeds(sentinel),
        sentinelClientOptions: { password },
        nodeClientOptions: { password, database: 3 },
        nodeAddressMap,
      }),
    'redis with a cluster': (nodeAddressMap) =>
      createCluster({
        ...NODE,
        rootNodes: seeds(cluster.nodes[0]!).map(({ port }) => ({ url: `redis://${host}:${port}` })),
        defaults: { password },
        nodeAddressMap,
      }),
  };
  const primaryOf = (name: string): Redis =>
    name.includes('cluster') ? cluster.nodes[2]! : server;

  it.each(Object.keys(TARGETS))('%s provides direct connections to the primary', async (name) => {
    const connector = await createConnector(TARGETS[name]!({}));
    const [link, subscriber] = await Promise.all([linkBy(connector), linkBy(connector)]);
    expect(await link.send(['EVAL', 'return {KEYS[1], 7}', '1', key])).toEqual([key, 7]);
    expect(await link.send(['CLIENT', 'INFO'])).toContain(
      name.includes('cluster') ? 'db=0' : 'db=3',
    );
    await expect(link.send(['EVALSHA', '0'.repeat(40), '0'])).rejects.toThrow(/^NOSCRIPT/);
    const heard: string[] = [];
    await subscriber.subscribe('news', (text) => heard.push(text));
    await link.send(['PUBLISH', 'news', 'é']);
    await expect.poll(() => heard).toEqual(['é']);
    subscriber.close();
    await primaryOf(name).command(
      'CLIENT',
      'KILL',
      'ID',
      Number(await link.send(['CLIENT', 'ID'])),
    );
    await expect(link.send(['PING'])).rejects.toThrow();
    await expect.poll(() => [link.ends.length, subscriber.ends.length]).toEqual([1, 0]);
  });

  it.each(Object.keys(TARGETS).filter((name) => name.includes('with')))(
    '%s keeps its NAT map',
    async (name) => {
      const { port } = primaryOf(name);
      await using proxy = await startProxy(port);
      const link = await linkTo(
        TARGETS[name]!({ [`${host}:${port}`]: { host, port: proxy.port } }),
      );
      proxy.cut();
      await expect.poll(() => link.ends).toHaveLength(1);
    },
  );

  it("finds a cluster's primary after the node in the URL goes down", async () => {
    await using proxy = await startProxy(cluster.nodes[0]!.port);
    const connector = await createConnector(`redis://:${password}@${host}:${proxy.port}`);
    await linkBy(connector);
    proxy.target = undefined;
    expect(await (await linkBy(connector)).send(['EXISTS', key])).toBe(0);
  });

  it("reports a primary name that Sentinel doesn't know", async () => {
    await expect(linkTo(`${sentinel.url}x`)).rejects.toThrow('no primary named "mainx"');
  });

  describe.each([
    [
      'ioredis',
      (url: string, ca?: string) => new IoRedis(url, { ...IO, ...(ca && { tls: { ca } }) }),
    ],
    [
      'redis',
      (url: string, ca?: string) => createClient({ url, ...(ca && { socket: { tls: true, ca } }) }),
    ],
  ] as const)('%s', (_, client) => {
    it('says why it cannot connect', async () => {
      await expect(linkTo(client(server.url.replace(password, 'x')))).rejects.toThrow(/^WRONGPASS/);
      await expect(linkTo(client(`redis://${host}:${server.port}`))).rejects.toThrow(/^NOAUTH/);
      await expect(linkTo(client(`${server.url}/99`))).rejects.toThrow('DB index');
      await expect(linkTo(client(`redis://${host}:${dead}`))).rejects.toThrow('ECONNREFUSED');
    });

    it('times out connection attempts and commands that get no response', async () => {
      const link = await linkTo(client(server.url));
      await server.stopProcess();
      onTestFinished(() => server.signal('SIGCONT'));
      const sent = link.send(['PING']);
      await expect(linkTo(client(server.url), AbortSignal.timeout(50))).rejects.toThrow('timeout');
      link.close();
      await expect(sent).rejects.toThrow();
    });

    it('keeps the TLS settings, and checks the certificate', async () => {
      const authority = new Authority();
      onTestFinished(() => rmSync(authority.directory, { recursive: true }));
      authority.issue('/CN=redis');
      const port = String(await freePort());
      await using _secure = await startRedis({
        args: [
          ...['--tls-port', port, '--tls-auth-clients', 'no'],
          ...['--tls-cert-file', join(authority.directory, 'c1.pem')],
          ...['--tls-key-file', join(authority.directory, 'c1.key')],
        ],
      });
      const url = `rediss://${host}:${port}`;
      expect(await (await linkTo(client(url, authority.ca))).send(['PING'])).toBe('PONG');
      await expect(linkTo(client(url))).rejects.toThrow('certificate');
      await expect(linkTo(url)).rejects.toThrow('certificate');
    });
  });
});
