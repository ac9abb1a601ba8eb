/** Runs the conformance suite of engines through our own client and server. */
import { describe, it } from 'vitest';
import { runConformance } from '../../../../test/suites/kv/conformance/run.ts';
import type { OpenKvFixture } from '../../../../test/suites/kv/conformance/suite.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { seededRandom } from '../../../holdfast/src/base/random.ts';
import { open } from '../kv/etcd/open.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import { serve } from './serve.ts';

const openThroughServer: OpenKvFixture = async ({ quotaBytes = 0 }) => {
  const behind = await openMemoryKv({ random: seededRandom(1), quotaBytes });
  const server = await serve({ engine: behind, listen: { port: 0 } });
  const url = `etcd://127.0.0.1:${server.port}`;
  let engine = await open(url);
  return {
    engine,
    prefix: utf8('test/'),
    patienceMs: 10_000,
    reopen: async () => {
      await engine.close();
      engine = await open(url);
      return engine;
    },
    dispose: async () => {
      await engine.close();
      await server.close();
      await behind.close();
    },
  };
};

runConformance(
  { describe, it },
  {
    name: 'our server through the etcd engine',
    open: openThroughServer,
    skip: [
      { reason: 'time is the server’s own clock', needs: ['clock'] },
      { reason: 'operators have the command line', needs: ['operator'] },
    ],
  },
);
