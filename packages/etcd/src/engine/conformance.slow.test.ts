/** The conformance suite on the adapter: over a store in memory, a Holdfast server, and a real etcd. */

import { ManualClock } from 'holdfast/testing';
import { type EngineFixture, engineSuite } from 'holdfast/testing/suites';
import { afterAll, beforeAll, describe, it } from 'vitest';
import { installed } from '../../../../test/support/servers/daemon.ts';
import { type Etcd, startEtcd } from '../../../../test/support/servers/etcd.ts';
import type { OpenEngineFixture } from '../../../holdfast/src/testing/engine/fixture.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import { serve } from '../server/serve.ts';
import { MaintenanceService } from '../wire/messages/methods.ts';
import { GrpcClient } from '../wire/net/client/grpc-client.ts';
import { etcdEngine } from './engine.ts';
import { open } from './open.ts';

let fixtures = 0;

function inMemory(skipsNestedPermissions: boolean): OpenEngineFixture {
  return async () => {
    const clock = new ManualClock();
    const store = await openMemoryKv({ clock });
    const kv = { ...store, capabilities: { ...store.capabilities, skipsNestedPermissions } };
    const [engine, other] = [
      etcdEngine({ ...kv, close: async () => {} }, { clock }),
      etcdEngine(kv, { clock }),
    ];
    const dispose = () => engine.close().then(() => other.close());
    return {
      engine,
      other,
      clock,
      namespace: 'suite/',
      ttlMs: 1_000,
      fill: () => store.operator.arm('no-space'),
      dispose,
    };
  };
}

async function connectTo(port: number, stop?: () => Promise<void>): Promise<EngineFixture> {
  const url = `etcd://127.0.0.1:${port}`;
  const [engine, other] = await Promise.all([open(url), open(url)]);
  const fill = async (): Promise<void> => {
    const client = new GrpcClient({ port });
    await client
      .unary(MaintenanceService.Alarm, { action: 1, alarm: 1 })
      .finally(() => client.destroy());
  };
  const dispose = () => Promise.all([engine.close(), other.close()]).then(() => stop?.());
  return { engine, other, namespace: `case-${++fixtures}/`, ttlMs: 2_000, fill, dispose };
}

async function onServer(): Promise<EngineFixture> {
  const kv = await openMemoryKv();
  const server = await serve({ kv, listen: { port: 0 } });
  return await connectTo(server.port, () => server.close().then(() => kv.close()));
}

describe('the adapter in memory keeps the engine contract', () => {
  for (const { name, run } of engineSuite({ open: inMemory(false) })) it(name, run);
});
describe('the adapter of a restricted user keeps the engine contract', () => {
  for (const { name, run } of engineSuite({ open: inMemory(true) })) it(name, run);
});

describe.concurrent('over the network', () => {
  describe('a Holdfast server keeps the engine contract', () => {
    for (const { name, run } of engineSuite({ open: onServer, histories: 5 })) it(name, run);
  });
});

describe.skipIf(!installed('etcd')).concurrent('with a real etcd', () => {
  let shared: Etcd;
  beforeAll(async () => {
    shared = await startEtcd();
  });
  afterAll(() => shared?.stop());
  const onEtcd: OpenEngineFixture = async ({ isAlone }) => {
    if (!isAlone) return await connectTo(shared.port);
    const own = await startEtcd();
    return await connectTo(own.port, () => own.stop());
  };
  describe('etcd keeps the engine contract', () => {
    for (const { name, run } of engineSuite({ open: onEtcd, histories: 5 })) it(name, run);
  });
});
