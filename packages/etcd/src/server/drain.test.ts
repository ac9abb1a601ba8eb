/**
 * Tests graceful shutdown. Most tests freeze the server's clock, to show that calls finish because
 * shutdown started and not because the grace period ran out.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { freePort, installed } from '../../../../test/support/servers/daemon.ts';
import { eventually, within } from '../../../../test/support/waiting.ts';
import { text, utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { deferred } from '../../../holdfast/src/base/deferred.ts';
import { KvWrapper } from '../../test/kv/kv-wrapper.ts';
import { WatchRecorder } from '../../test/kv/watch-recorder.ts';
import type { Kv } from '../kv/contract.ts';
import { open } from '../kv/etcd/open.ts';
import { openMemoryKv } from '../kv/memory/kv.ts';
import type { TxnRequest, TxnResult } from '../kv/model/transaction.ts';
import type { Method } from '../wire/messages/descriptor.ts';
import {
  ElectionService,
  HealthService,
  KVService,
  LeaseService,
  LockService,
  WatchService,
} from '../wire/messages/methods.ts';
import { attachedStatus, UNAVAILABLE } from '../wire/messages/status.ts';
import { GrpcClient } from '../wire/net/client/grpc-client.ts';
import { type RunningServer, serve } from './serve.ts';

const STOPPED = { code: UNAVAILABLE, message: 'etcdserver: server stopped' };
const LEASES = [7n, 8n];
const NAME = utf8('line');

let kv: Kv;
const servers: RunningServer[] = [];
const clients: GrpcClient[] = [];

beforeEach(async () => {
  kv = await openMemoryKv();
});

afterEach(async () => {
  for (const client of clients.splice(0)) client.destroy();
  for (const server of servers.splice(0)) await server.close();
  await kv.close();
});

async function serving(options: Partial<Parameters<typeof serve>[0]> = {}): Promise<RunningServer> {
  const server = await serve({ kv, listen: { port: 0 }, ...options });
  servers.push(server);
  return server;
}

function clientOf(server: RunningServer): GrpcClient {
  const client = new GrpcClient({ port: server.port });
  clients.push(client);
  return client;
}

/** Starts a stream. Returns its responses, and the status with which it ends. */
async function startStream(
  client: GrpcClient,
  method: Method,
  request: object,
): Promise<{ received: object[]; status: Promise<unknown> }> {
  const received: object[] = [];
  const call = client.stream(method);
  call.send(request);
  const answers = call.responses()[Symbol.asyncIterator]();
  const read = async (): Promise<unknown> => {
    try {
      for (let step = await answers.next(); !step.done; step = await answers.next()) {
        received.push(step.value);
      }
      return 'ended without a status';
    } catch (error) {
      return attachedStatus(error);
    }
  };
  const status = read();
  await eventually(() => received.length > 0, `the first response of ${method.path}`);
  return { received, status };
}

function statusOfUnary(call: Promise<unknown>): Promise<unknown> {
  return call.then(
    () => 'answered',
    (error: unknown) => attachedStatus(error),
  );
}

/** Blocks transactions until `held` is resolved. */
class HeldKv extends KvWrapper {
  readonly held = deferred<void>();
  waiting = 0;
  holding = false;

  override async txn(request: TxnRequest): Promise<TxnResult> {
    if (this.holding) {
      this.waiting++;
      await this.held.promise;
    }
    return this.inner.txn(request);
  }
}

test('a server serves for the delay after it has reported that it is not ready', async () => {
  const clock = new ManualClock();
  const server = await serving({ clock, probes: { port: 0 } });
  const base = `http://127.0.0.1:${server.probesPort}`;
  const drained = server.drain(1_000, 5_000);
  await eventually(async () => (await fetch(`${base}/readyz`)).status === 503, 'not to be ready');
  expect((await fetch(`${base}/livez`)).status).toBe(200);
  expect(await (await fetch(`${base}/healthz`)).text()).toBe(
    await (await fetch(`${base}/livez`)).text(),
  );
  await clientOf(server).unary(KVService.Put, { key: utf8('late'), value: utf8('taken') });
  clock.advance(5_000);
  await eventually(() => {
    clock.advance(1_000);
    return fetch(base).then(
      () => false,
      () => true,
    );
  }, 'the end');
  await drained;
});

describe('a drain', () => {
  test('ends waiting calls at its start, so that clients reconnect, and finishes short calls', async () => {
    const behind = new HeldKv(kv);
    const server = await serving({ kv: behind, clock: new ManualClock() });
    const client = clientOf(server);
    for (const ID of LEASES) await client.unary(LeaseService.LeaseGrant, { ID, TTL: 600 });
    await client.unary(LockService.Lock, { name: NAME, lease: LEASES[0]! });
    const streams = [
      await startStream(client, WatchService.Watch, { createRequest: { key: utf8('a') } }),
      await startStream(client, LeaseService.LeaseKeepAlive, { ID: LEASES[0] }),
      await startStream(client, ElectionService.Observe, { name: NAME }),
    ];
    const health = await startStream(client, HealthService.Watch, { service: '' });
    const second = { name: NAME, lease: LEASES[1]! };
    const waiters = [
      statusOfUnary(client.unary(LockService.Lock, second)),
      statusOfUnary(client.unary(ElectionService.Campaign, { ...second, value: utf8('v') })),
    ];
    await eventually(
      async () => (await kv.range({ key: utf8('line/'), end: utf8('line0') })).count === 2,
      'the waiters to stand in line',
    );
    behind.holding = true;
    const put = client.unary(KVService.Put, { key: utf8('a'), value: utf8('finished') });
    await eventually(() => behind.waiting > 0, 'the write to be in progress');

    let isClosed = false;
    const drained = server.drain(60_000).then(() => {
      isClosed = true;
    });
    for (const { status } of [...streams, health]) {
      expect(await within(status, 'the end of a stream')).toEqual(STOPPED);
    }
    for (const waiter of waiters) {
      expect(await within(waiter, 'the end of a waiter')).toEqual(STOPPED);
    }
    expect(health.received.map((response) => (response as { status: number }).status)).toEqual([
      1, 2,
    ]);
    expect(isClosed).toBe(false);
    behind.held.resolve();
    expect((await put).header!.revision).toBeGreaterThan(0);
    await within(drained, 'the server to close');
    expect(text((await kv.range({ key: utf8('a') })).kvs[0]!.value)).toBe('finished');
  });

  test('keeps the place of a waiter in line, for a call with the same lease on another server', async () => {
    const [first, second] = [await serving(), await serving()];
    const holder = clientOf(second);
    for (const ID of LEASES) await holder.unary(LeaseService.LeaseGrant, { ID, TTL: 600 });
    const held = await holder.unary(LockService.Lock, { name: NAME, lease: LEASES[0]! });
    const waiting = statusOfUnary(
      clientOf(first).unary(LockService.Lock, { name: NAME, lease: LEASES[1]! }),
    );
    const line = { key: utf8('line/'), end: utf8('line0') };
    await eventually(async () => (await kv.range(line)).count === 2, 'two in line');
    const before = (await kv.range(line)).kvs.map((kv) => kv.createRevision);
    await first.drain(60_000);
    expect(await waiting).toEqual(STOPPED);
    const again = holder.unary(LockService.Lock, { name: NAME, lease: LEASES[1]! });
    await holder.unary(LockService.Unlock, { key: held.key });
    const { key } = await within(again, 'the turn of the waiter');
    const { kvs } = await kv.range({ key });
    expect(kvs[0]!.createRevision).toBe(Math.max(...before));
  });

  test('ends a watch of the JSON gateway with the same status, and closes idle connections', async () => {
    const server = await serving({ clock: new ManualClock() });
    const url = `http://127.0.0.1:${server.port}`;
    expect((await (await fetch(`${url}/readyz`)).text()).trim()).toBe('ok');
    const response = await fetch(`${url}/v3/watch`, {
      method: 'POST',
      body: JSON.stringify({ create_request: { key: Buffer.from('a').toString('base64') } }),
    });
    const lines = response.body!.pipeThrough(new TextDecoderStream()).getReader();
    expect((await lines.read()).value).toContain('"created":true');
    await within(server.drain(60_000), 'the server to close');
    const rest = await lines.read();
    expect(JSON.parse(rest.value!)).toMatchObject({
      error: { grpc_code: 14, http_code: 503, message: STOPPED.message },
    });
    expect(await lines.read()).toEqual({ done: true, value: undefined });
  });

  test('aborts a call only after the grace period', async () => {
    const clock = new ManualClock();
    const behind = new HeldKv(kv);
    const server = await serving({ kv: behind, clock });
    behind.holding = true;
    const put = statusOfUnary(clientOf(server).unary(KVService.Put, { key: utf8('a') }));
    await eventually(() => behind.waiting > 0, 'the write to be in progress');
    let isClosed = false;
    const drained = server.drain(5_000).then(() => {
      isClosed = true;
    });
    for (let passed = 0; passed < 5; passed++) {
      await nextTurn();
      clock.advance(900);
    }
    await pause(20);
    expect(isClosed).toBe(false);
    clock.advance(2_000);
    clock.advance(2_000);
    await within(drained, 'the server to close');
    expect(await put).toBeUndefined();
    behind.held.resolve();
  });
});

/** Writes to the store while a watch follows, and replaces the server in between. */
async function restartUnderLoad(
  restarts: number,
  watching: (port: number) => Promise<{ received(): readonly number[]; stop(): Promise<void> }>,
): Promise<{ received: readonly number[]; written: readonly number[] }> {
  const port = await freePort();
  let server = await serving({ listen: { port } });
  const watch = await watching(port);
  const written: number[] = [];
  const write = async (): Promise<void> => {
    const value = utf8(String(written.length));
    await kv.txn({ success: [{ type: 'put', key: utf8('a/x'), value }] });
    written.push(written.length);
  };
  /** Makes sure that the watch is connected before each restart. */
  const awaitNextEvent = async (): Promise<void> => {
    const known = watch.received().length;
    const more = async (): Promise<boolean> => {
      await write();
      return watch.received().length > known;
    };
    await eventually(more, 'the watch to go on', 30_000);
  };
  try {
    for (let restart = 0; restart < restarts; restart++) {
      await awaitNextEvent();
      const leaving = server.drain(10_000);
      for (let i = 0; i < 20; i++) await write();
      await leaving;
      for (let i = 0; i < 20; i++) await write();
      server = await serving({ listen: { port } });
    }
    await awaitNextEvent();
    const newest = written.length - 1;
    await eventually(() => watch.received().includes(newest), 'the newest event', 30_000);
    return { received: watch.received(), written };
  } finally {
    await watch.stop();
  }
}

describe('a watch across restarts', () => {
  test('neither loses nor repeats an event with our client', async () => {
    const { received, written } = await restartUnderLoad(5, async (port) => {
      const client = await open(`etcd://127.0.0.1:${port}`);
      const request = { key: utf8('a/'), end: utf8('a0') };
      const follower = new WatchRecorder(client.watch(request), request);
      await follower.created();
      return {
        received: () => follower.events.map(({ kv }) => Number(text(kv.value))),
        stop: () => client.close(),
      };
    });
    expect(received).toEqual(written);
  });

  test('control: loses events if the client does not resume', async () => {
    const { received, written } = await restartUnderLoad(2, async (port) => {
      const seen: number[] = [];
      let stopped = false;
      const follow = async (): Promise<void> => {
        const client = new GrpcClient({ port });
        clients.push(client);
        const call = client.stream(WatchService.Watch);
        call.send({ createRequest: { key: utf8('a/'), rangeEnd: utf8('a0') } });
        for await (const { events } of call.responses()) {
          seen.push(...events.map(({ kv }) => Number(text(kv!.value))));
        }
      };
      const forever = async (): Promise<void> => {
        while (!stopped) {
          await follow().catch(() => {});
          await pause(20);
        }
      };
      void forever();
      await eventually(async () => {
        await kv.txn({ success: [{ type: 'put', key: utf8('a/0'), value: utf8('-1') }] });
        return seen.length > 0;
      }, 'the first event');
      return {
        received: () => seen,
        stop: async () => {
          stopped = true;
        },
      };
    });
    expect(received.filter((value) => value >= 0).length).toBeLessThan(written.length);
  });

  test.skipIf(!installed('etcdctl'))(
    'neither loses nor repeats an event with etcdctl',
    async () => {
      const { received, written } = await restartUnderLoad(3, etcdctlWatch);
      expect(received).toEqual(written);
    },
  );
});

async function etcdctlWatch(
  port: number,
): Promise<{ received(): readonly number[]; stop(): Promise<void> }> {
  const child: ChildProcess = spawn(
    'etcdctl',
    ['--endpoints', `http://127.0.0.1:${port}`, 'watch', '--prefix', 'a/'],
    { env: { ...process.env, ETCDCTL_API: '3' }, stdio: ['ignore', 'pipe', 'pipe'] },
  );
  let output = '';
  child.stdout!.on('data', (chunk: Buffer) => {
    output += chunk.toString();
  });
  const received = (): readonly number[] =>
    [...output.matchAll(/^PUT\na\/x\n(\d+)$/gm)].map(([, value]) => Number(value));
  const first = utf8('a/first');
  await eventually(async () => {
    await kv.txn({ success: [{ type: 'put', key: first, value: utf8('1') }] });
    return output.includes('a/first');
  }, 'etcdctl to watch');
  return {
    received,
    stop: async () => {
      child.kill('SIGKILL');
    },
  };
}
