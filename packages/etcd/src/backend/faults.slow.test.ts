/** Tests the primitives on real etcd over a network that drops, duplicates, and delays messages. */

import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installed } from '#support/servers/daemon.ts';
import { type Etcd, etcdUrl, startEtcd } from '#support/servers/etcd.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { within } from '#support/waiting.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { systemRandom } from '../../../holdfast/src/base/node/system.ts';
import { seededRandom } from '../../../holdfast/src/base/random.ts';
import { connect, LockClient } from '../../../holdfast/src/client/client.ts';
import {
  delayResponse,
  dropRequest,
  dropResponse,
  duplicate,
  sometimes,
} from '../../../holdfast/src/testing/verdicts.ts';
import { faultyKv } from '../../test/kv/faults.ts';
import { openKv } from '../../test/kv/helpers.ts';
import { etcdBackend } from './backend.ts';

const seed = Date.now() % 2 ** 31;
const CLIENTS = 4;
const TURNS = 12;

describe.skipIf(!installed('etcd'))('with a real etcd', () => {
  let server: Etcd;

  beforeAll(async () => {
    server = await startEtcd();
  });

  afterAll(() => server?.stop());

  it('`lead` resolves if the client closes while its lock request is in flight', async () => {
    for (let round = 0; round < 60; round++) {
      const client = await connect(etcdUrl(server), { log: () => {} });
      const leading = client.election('closing').lead(({ signal }) => once(signal, 'abort'));
      await pause(round % 10);
      await Promise.all([leading, client.close()]);
    }
  });

  it("the client doesn't reuse a connection that was dropped while its process was frozen", async () => {
    await using proxy = await startProxy(server.port);
    const clock = new ManualClock();
    await using backend = etcdBackend(await openKv(`etcd://127.0.0.1:${proxy.port}`, { clock }));
    await backend.status();
    proxy.silence();
    clock.skip(25_000);
    await within(backend.status(), 'the response');
  });

  it(`locks stay exclusive, tokens increase, and nothing counts twice on a bad network (seed ${seed})`, async () => {
    const tokens: number[] = [];
    let inside = 0;
    let most = 0;
    let injected = 0;
    const runClient = async (n: number): Promise<void> => {
      const inner = await openKv(etcdUrl(server));
      const kv = faultyKv(inner, { random: seededRandom(seed + n) });
      const faults = [dropRequest(20), dropResponse(20), duplicate(), delayResponse(30)].map(
        (verdict) => kv.inject(sometimes(0.05, verdict)),
      );
      const client = new LockClient(etcdBackend(kv), { ttl: 10_000, random: systemRandom });
      for (let turn = 0; turn < TURNS; turn++) {
        await client.withLock('bad-network', async ({ token }) => {
          most = Math.max(most, ++inside);
          tokens.push(token);
          await client.counter('bad-network').add(1);
          inside--;
        });
      }
      injected += faults.reduce((sum, { hits }) => sum + hits, 0);
      for (const fault of faults) fault.uninstall();
      await client.close();
      await inner.close();
    };
    await Promise.all(Array.from({ length: CLIENTS }, (_, n) => runClient(n)));
    const reader = await openKv(etcdUrl(server));
    const client = new LockClient(etcdBackend(reader), {});
    const counted = await client.counter('bad-network').get();
    await client.close();
    await reader.close();
    expect(injected).toBeGreaterThan(0);
    expect(most).toBe(1);
    expect(tokens).toEqual([...new Set(tokens)].sort((a, b) => Number(a - b)));
    expect(Number(counted)).toBe(CLIENTS * TURNS);
  });
});
