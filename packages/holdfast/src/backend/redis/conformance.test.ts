/** Runs the backend conformance suite on Redis, with and without the fast path. */

import { randomUUID } from 'node:crypto';
import { Cluster, Redis as IoRedis } from 'ioredis';
import { createClient } from 'redis';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { countPaths, type Redis, startRedis, startRedisCluster } from '#support/servers/redis.ts';
import { systemClock } from '../../base/node/system.ts';
import { backendSuite } from '../../testing/backend/suite.ts';
import type { Backend } from '../contract.ts';
import { DatabaseBackend } from '../database/backend.ts';
import { RedisDatabase } from './database.ts';
import { createConnector } from './drivers/connector.ts';
import type { Connector } from './link.ts';
import { open, parseSettings } from './open.ts';

const LAZY = { lazyConnect: true };
const SETUPS = [
  {
    name: 'Redis without the fast path',
    program: 'redis',
    isCluster: false,
    hasShortPath: false,
    client: (url: string) => url,
  },
  {
    name: 'Redis with ioredis',
    program: 'redis',
    isCluster: false,
    hasShortPath: true,
    client: (url: string) => new IoRedis(url, LAZY),
  },
  {
    name: 'Valkey with node-redis',
    program: 'valkey',
    isCluster: false,
    hasShortPath: true,
    client: (url: string) => createClient({ url }),
  },
  {
    name: 'a Redis Cluster',
    program: 'redis',
    isCluster: true,
    hasShortPath: true,
    client: (url: string) => new Cluster([url], LAZY),
  },
] as const;

const close = (backends: readonly Backend[]) =>
  Promise.all(backends.map((backend) => backend.close()));

/**
 * Only the fast path reads the last-token argument. If that's too high, the script falls back to
 * the general path.
 */
const SEEN_TOKEN_AT = 8;

const openWithoutShortPath: typeof open = async (target, options) => {
  const connect = await createConnector(target);
  const connector: Connector = async (request) => {
    const link = await connect(request);
    const raise = (word: string, at: number) => (at === SEEN_TOKEN_AT ? '1e99' : word);
    return { ...link, send: (words) => link.send(words.map(raise)) };
  };
  const settings = { ...parseSettings(target, options), connector, channel: randomUUID() };
  return new DatabaseBackend(new RedisDatabase({ ...settings, clock: systemClock }));
};

/**
 * A session's first lock request never takes the fast path, and most cases only make one. To cover
 * the fast path, we start each session with an extra batch.
 */
const openForShortPath: typeof open = async (target, options) => {
  const backend = await open(target, options);
  const [openSession, apply] = [backend.open.bind(backend), backend.apply.bind(backend)];
  backend.apply = (batch, signal) => apply({ ...batch, number: batch.number + 1 }, signal);
  backend.open = async (request, signal) => {
    const opened = await openSession(request, signal);
    const lockRequest = {
      type: 'request',
      id: 0,
      names: [opened.id],
      mode: 'exclusive',
      wait: true,
    } as const;
    await apply({
      session: opened.id,
      number: 1,
      operations: [lockRequest, { type: 'release', id: 0 }],
    });
    return opened;
  };
  return backend;
};

for (const { name, program, isCluster, hasShortPath, client } of SETUPS) {
  describe.skipIf(!installed(`${program}-server`))('on real servers', () => {
    let nodes: readonly Redis[] = [];
    let shared: readonly Backend[] = [];
    let fixtures = 0;
    const openOne = hasShortPath ? openForShortPath : openWithoutShortPath;
    let openings = 0;
    const openTwo = (prefix: string) => {
      openings += 2;
      return Promise.all([1, 2].map(() => openOne(client(nodes[0]!.url), { prefix })));
    };
    const limitMemory = (bytes: number) =>
      Promise.all(nodes.map((node) => node.command('CONFIG', 'SET', 'maxmemory', bytes)));
    beforeAll(async () => {
      nodes = isCluster ? (await startRedisCluster()).nodes : [await startRedis({ program })];
      shared = await openTwo('shared');
    });
    afterAll(async () => {
      await close(shared);
      await Promise.all(nodes.map((node) => node.stop()));
    });
    const suite = backendSuite({
      async open({ isAlone }) {
        const prefix = `case-${++fixtures}`;
        const backends = isAlone ? await openTwo(prefix) : shared;
        return {
          backend: backends[0]!,
          other: backends[1],
          namespace: `${prefix}/`,
          ttlMs: 1_000,
          fill: () => limitMemory(1),
          async dispose() {
            if (isAlone) await Promise.all([close(backends), limitMemory(0)]);
          },
        };
      },
    });
    describe(`${name} satisfies the backend contract`, () => {
      // Filling a server affects every key prefix on it, so the cases that do that run alone.
      for (const { name, run } of suite)
        (name.startsWith('a full store') ? it : it.concurrent)(name, run);
    });
    it(`${name}: the suite used the fast path if, and only if, this setup supports it`, async ({
      annotate,
    }) => {
      const { short, general } = await countPaths(...nodes);
      await annotate(`${short} short calls, ${general} general calls`);
      if (hasShortPath) expect(short - openings).toBeGreaterThan(25);
      else expect(short).toBe(0);
    });
  });
}
