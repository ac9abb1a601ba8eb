/** Tests servers that are misconfigured to use themselves or each other as their store. */
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { freePort, installed } from '../../../../../test/support/servers/daemon.ts';
import { type Etcd, startEtcd } from '../../../../../test/support/servers/etcd.ts';
import { startProxy, type TcpProxy } from '../../../../../test/support/servers/proxy.ts';
import { eventually, within } from '../../../../../test/support/waiting.ts';
import { utf8 } from '../../../../holdfast/src/base/bytes.ts';
import type { Kv } from '../../kv/contract.ts';
import { open } from '../../kv/etcd/open.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { NOT_A_STORE } from '../../kv/model/server-loop.ts';
import { KVService } from '../../wire/messages/methods.ts';
import { attachedStatus } from '../../wire/messages/status.ts';
import { GrpcClient } from '../../wire/net/client/grpc-client.ts';
import { type RunningServer, serve } from '../serve.ts';

const cleanups: (() => Promise<unknown>)[] = [];

afterEach(async () => {
  for (const cleanup of cleanups.splice(0).reverse()) await cleanup();
});

async function serving(kv: Kv, port: number): Promise<RunningServer> {
  const server = await serve({ kv, listen: { port } });
  cleanups.push(() => server.close());
  return server;
}

/** Starts a server in front of other servers. With `isForServer`, it tells them that it is a server. */
async function gateway(
  port: number,
  before: readonly number[],
  isForServer: boolean,
): Promise<RunningServer> {
  const url = `etcd://${before.map((member) => `127.0.0.1:${member}`).join(',')}`;
  const kv = await open(url, { isForServer, callTimeout: 3_000 });
  cleanups.push(() => kv.close());
  return serving(kv, port);
}

/** Reads a key through the server. Returns `answered` or the error message. */
async function tryRead({ port }: RunningServer): Promise<unknown> {
  const client = new GrpcClient({ port, deadlineMs: 20_000 });
  const read = client.unary(KVService.Range, { key: utf8('a') }, { effect: 'read' });
  try {
    await within(read, 'an answer or a refusal', 30_000);
    return 'answered';
  } catch (error) {
    return attachedStatus(error)?.message;
  } finally {
    client.destroy();
  }
}

interface Ring {
  readonly way: TcpProxy;
  readonly etcd: number;
  readonly first: RunningServer;
  readonly second: RunningServer;
}

/** Starts two gateways in front of etcd. Each falls back to the other if it cannot reach etcd. */
async function ring(isForServer: boolean): Promise<Ring> {
  const way = await startProxy(etcd.port);
  cleanups.push(() => way.close());
  const [firstPort, secondPort] = [await freePort(), await freePort()];
  const first = await gateway(firstPort, [way.port, secondPort], isForServer);
  const second = await gateway(secondPort, [way.port, firstPort], isForServer);
  expect([await tryRead(first), await tryRead(second)]).toEqual(['answered', 'answered']);
  return { way, etcd: etcd.port, first, second };
}

function cut({ way }: Ring): void {
  way.target = undefined;
  way.cut();
}

let etcd: Etcd;

describe.skipIf(!installed('etcd'))('two gateways of an etcd that fall back to each other', () => {
  beforeAll(async () => {
    etcd = await startEtcd();
  });
  afterAll(() => etcd?.stop());

  test('refuse each other, and continue when etcd can be reached again', async () => {
    const those = await ring(true);
    cut(those);
    const looped = async (server: RunningServer): Promise<boolean> =>
      (await tryRead(server)) === NOT_A_STORE;
    await eventually(() => looped(those.first), 'a refusal', 60_000);
    await eventually(() => looped(those.second), 'the same from its other side', 60_000);
    those.way.target = those.etcd;
    for (const server of [those.first, those.second]) {
      const answered = async (): Promise<boolean> => (await tryRead(server)) === 'answered';
      await eventually(answered, 'the way to the store', 60_000);
    }
  });

  test("control: a request loops forever if they don't recognize each other as servers", async () => {
    const those = await ring(false);
    const before = await countReads(those.first);
    cut(those);
    const client = new GrpcClient({ port: those.first.port });
    client.unary(KVService.Range, { key: utf8('a') }).catch(() => {});
    await eventually(
      async () => (await countReads(those.first)) - before > 100,
      'a hundred rounds of one request',
    );
    client.destroy();
  });
});

test('a server refuses to start with another Holdfast server as its store', async () => {
  const kv = await openMemoryKv();
  cleanups.push(() => kv.close());
  const { port } = await serving(kv, 0);
  await expect(gateway(0, [port], true)).rejects.toThrow(NOT_A_STORE);
});

/** Number of reads that this server has received. */
async function countReads({ metrics }: RunningServer): Promise<number> {
  const text = await metrics!.render();
  const active = Number(/^holdfast_calls_active (\d+)$/m.exec(text)?.[1]);
  const ended = [...text.matchAll(/^grpc_server_handled_total\{.*Range.*\} (\d+)$/gm)];
  return active + ended.reduce((sum, [, count]) => sum + Number(count), 0);
}
