/** Runs the kv conformance suite through our own client and server. */
import { describe, it } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { seededRandom } from '../../../holdfast/src/base/random.ts';
import { runConformance } from '../../test/kv/conformance/run.ts';
import type { OpenKvFixture } from '../../test/kv/conformance/suite.ts';
import { open } from '../kv/etcd/open.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import { serve } from './serve.ts';

const openThroughServer: OpenKvFixture = async ({ quotaBytes = 0 }) => {
  const behind = await openMemoryKv({ random: seededRandom(1), quotaBytes });
  const server = await serve({ kv: behind, listen: { port: 0 } });
  const url = `etcd://127.0.0.1:${server.port}`;
  let kv = await open(url);
  return {
    kv,
    prefix: utf8('test/'),
    patienceMs: 10_000,
    reopen: async () => {
      await kv.close();
      kv = await open(url);
      return kv;
    },
    dispose: async () => {
      await kv.close();
      await server.close();
      await behind.close();
    },
  };
};

runConformance(
  { describe, it },
  {
    name: 'our server through our client',
    open: openThroughServer,
    skip: [
      { reason: 'time is the server’s own clock', needs: ['clock'] },
      { reason: 'operators have the command line', needs: ['operator'] },
    ],
  },
);
