import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';
import { eventually } from '../../../../test/support/waiting.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { Availability } from '../../src/server/availability.ts';
import type { Call } from '../../src/server/call.ts';
import { healthService } from '../../src/server/services/health.ts';
import { frameMessage, MessageReader } from '../../src/wire/grpc/message-reader.ts';
import {
  ElectionService,
  HealthService,
  LockService,
  WatchService,
} from '../../src/wire/messages/methods.ts';
import { INVALID_ARGUMENT } from '../../src/wire/messages/status.ts';
import { GrpcClient } from '../../src/wire/net/client/grpc-client.ts';
import { ClientMemoryBudget } from '../../src/wire/net/limits/client-memory-budget.ts';
import { GrpcServer } from '../../src/wire/net/server/grpc-server.ts';
import { listen } from '../../src/wire/net/server/server.ts';
import { refusedCall, ServerFixture } from './server-fixture.ts';

const KIB = 2 ** 10;
const CALLS = 50;
const NAME = new Uint8Array(KIB).fill(0x61);

setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc') as () => void;

let fixture: ServerFixture;

beforeEach(async () => {
  fixture = await ServerFixture.open();
});

afterEach(() => fixture[Symbol.asyncDispose]());

function campaign(client: GrpcClient, valueBytes: number): void {
  const request = { name: NAME, value: new Uint8Array(valueBytes) };
  client.unary(ElectionService.Campaign, request).catch(() => undefined);
}

const begin: Readonly<Record<string, (client: GrpcClient) => void>> = {
  observer: (client) => client.stream(ElectionService.Observe).send({ name: NAME }),
  'waiting lock': (client) =>
    void client.unary(LockService.Lock, { name: NAME }).catch(() => undefined),
  'waiting candidate': (client) =>
    void client.unary(ElectionService.Campaign, { name: NAME }).catch(() => undefined),
  'waiting candidate with a value of one frame': (client) => campaign(client, 15 * KIB),
  'waiting candidate with a value of many frames': (client) => campaign(client, 100 * KIB),
  'watch of the health': (client) =>
    client.stream(HealthService.Watch).send({ service: 'unknown' }),
};

test.each([
  ['observer', 20],
  ['waiting lock', 20],
  ['waiting candidate', 20],
  ['waiting candidate with a value of one frame', 35],
  ['waiting candidate with a value of many frames', 120],
  ['watch of the health', 6],
])('each %s counts with at least %i KiB', async (what, kib) => {
  // Its clock is frozen, so it doesn't send pings.
  const client = fixture.client({ clock: new ManualClock() });
  for (let i = 0; i < CALLS; i++) begin[what]!(client);
  const { clientMemory } = fixture.server.backend;
  await eventually(() => clientMemory.heldBytes > CALLS * kib * KIB, 'the calls to be counted');
  client.destroy();
  await eventually(() => clientMemory.heldBytes === 0, 'the memory to be given back');
});

test('nobody can observe an election whose name is longer than a key', async () => {
  const name = new Uint8Array(fixture.kv.capabilities.keyBytesMax).fill(0x61);
  const refused = await refusedCall(fixture.client(), ElectionService.Observe, { name });
  expect(refused).toMatchObject({
    code: INVALID_ARGUMENT,
    message: expect.stringContaining('name'),
  });
});

/** How much more memory is in use for what `keep` answers. */
async function retainedBytes(keep: () => Promise<unknown>): Promise<number> {
  const used = (): number => {
    // The second time ends what the first one may have left to another thread.
    collect();
    collect();
    const { heapUsed, external } = process.memoryUsage();
    return heapUsed + external;
  };
  const before = used();
  const kept = await keep();
  const bytes = used() - before;
  expect(kept).toBeDefined();
  return bytes;
}

const LONG = 2 ** 18;

test("a health watch doesn't retain an unknown service name", async () => {
  const handler = healthService(new Availability()).find(({ kind }) => kind === 'stream');
  if (handler?.kind !== 'stream') throw new Error('Health has a stream');
  const call = { signal: new AbortController().signal } as Call;
  async function* requests(): AsyncGenerator<never> {
    yield { service: Buffer.alloc(LONG, 'x').toString('latin1') } as never;
  }
  const bytes = await retainedBytes(async () => {
    const watches = Array.from({ length: 100 }, () => {
      return handler.run(requests(), call)[Symbol.asyncIterator]();
    });
    for (const watch of watches) expect((await watch.next()).value).toEqual({ status: 3 });
    return watches;
  });
  expect(bytes).toBeLessThan(50 * LONG);
});

test('a stream keeps nothing of the requests that it has handed on', async () => {
  const bytes = await retainedBytes(async () =>
    Array.from({ length: 100 }, () => {
      const reader = new MessageReader(2 * LONG);
      reader.push(frameMessage(new Uint8Array(LONG)));
      expect(reader.next()?.length).toBe(LONG);
      expect(reader.next()).toBeUndefined();
      return reader;
    }),
  );
  expect(bytes).toBeLessThan(50 * LONG);
});

test('requests that wait in a stream take about the memory that is counted for them', async () => {
  const grpc = new GrpcServer();
  // This handler doesn't read any requests.
  grpc.bidiStream(WatchService.Watch, async function* () {
    yield await new Promise<never>(() => {});
  });
  const budget = new ClientMemoryBudget(2 ** 28);
  const server = await listen({ port: 0, budget, accept: (session) => grpc.accept(session) });
  const client = new GrpcClient({ port: server.port });
  onTestFinished(() => {
    client.destroy();
    return server.close();
  });
  const request = { createRequest: { filters: new Array(228).fill(0) } };
  const [streams, requests] = [200, 100];
  const bytes = await retainedBytes(async () => {
    for (let i = 0; i < streams; i++) {
      const stream = client.stream(WatchService.Watch);
      for (let k = 0; k < requests; k++) stream.send(request);
    }
    await eventually(() => budget.heldBytes > streams * requests * 490, 'the requests to arrive');
    return server;
  });
  expect(bytes).toBeLessThan(2 * budget.heldBytes);
});
