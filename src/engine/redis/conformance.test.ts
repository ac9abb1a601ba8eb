import { Cluster, Redis as IoRedis } from 'ioredis';
import { createClient } from 'redis';
import { afterAll, beforeAll, describe, it } from 'vitest';
import { runConformance } from '../../../test/suites/conformance/run.ts';
import { installed } from '../../../test/support/servers/daemon.ts';
import { type Redis, startRedis, startRedisCluster } from '../../../test/support/servers/redis.ts';
import type { Engine } from '../contract.ts';
import { open } from './open.ts';

const LAZY = { lazyConnect: true };
const SETUPS = [
  {
    name: 'Redis with ioredis',
    program: 'redis',
    isCluster: false,
    client: (url: string) => new IoRedis(url, LAZY),
  },
  {
    name: 'Valkey with node-redis',
    program: 'valkey',
    isCluster: false,
    client: (url: string) => createClient({ url }),
  },
  {
    name: 'a Redis Cluster',
    program: 'redis',
    isCluster: true,
    client: (url: string) => new Cluster([url], LAZY),
  },
] as const;

type Body = () => Promise<void>;
/** A server is full for all its prefixes, so those cases run alone. */
const mostlyConcurrent = Object.assign(
  (name: string, body: Body) => (name.startsWith('a full store') ? it : it.concurrent)(name, body),
  { skip: it.skip },
);

const close = (engines: readonly Engine[]) => Promise.all(engines.map((engine) => engine.close()));

for (const { name, program, isCluster, client } of SETUPS) {
  describe.skipIf(!installed(`${program}-server`))('on real servers', () => {
    let nodes: readonly Redis[] = [];
    let shared: readonly Engine[] = [];
    let fixtures = 0;
    const openTwo = (prefix: string) =>
      Promise.all([1, 2].map(() => open(client(nodes[0]!.url), { prefix })));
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
    runConformance(
      { describe, it: mostlyConcurrent },
      {
        name,
        async open({ isAlone }) {
          const prefix = `case-${++fixtures}`;
          const engines = isAlone ? await openTwo(prefix) : shared;
          return {
            engine: engines[0]!,
            other: engines[1],
            namespace: `${prefix}/`,
            ttlMs: 1_000,
            fill: () => limitMemory(1),
            async dispose() {
              if (isAlone) await Promise.all([close(engines), limitMemory(0)]);
            },
          };
        },
      },
    );
  });
}
