/** Tests per-call limits and failures on the gRPC server. */
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { eventually, within } from '../../../../../../test/support/waiting.ts';
import { ManualClock } from '../../../../../holdfast/src/base/clock.ts';
import { HoldfastError } from '../../../../../holdfast/src/model/errors.ts';
import { encodedLength } from '../../messages/codec.ts';
import { KVService } from '../../messages/methods.ts';
import { GrpcClient } from '../client/grpc-client.ts';
import { ClientMemoryBudget } from '../limits/client-memory-budget.ts';
import { GrpcServer, type GrpcServerOptions, type StreamCall } from './grpc-server.ts';
import { SHORT_REQUEST_BYTES } from './grpc-server-call.ts';
import { listen } from './server.ts';

const { Range, Put } = KVService;
const REFUSED = { code: 'resource-exhausted', outcome: 'rejected' };

async function start(options: GrpcServerOptions = {}, budgetBytes?: number) {
  const clock = new ManualClock();
  const grpc = new GrpcServer({ clock, ...options });
  const budget = new ClientMemoryBudget(budgetBytes);
  const server = await listen({ port: 0, clock, budget, accept: (s) => grpc.accept(s) });
  const client = new GrpcClient({ port: server.port, clock: new ManualClock() });
  onTestFinished(async () => {
    client.destroy();
    await server.close();
  });
  /** Opens a stream of `Put` with one request. Resolves with its error, or with undefined. */
  const openStream = (request: object = {}): Promise<HoldfastError | undefined> =>
    new Promise((onEnd) => {
      client.stream(Put, { listener: { onMessage: () => {}, onEnd } }).send(request);
    });
  /** Opens a stream whose handler does nothing. */
  const idleStream = (): Promise<{ call: StreamCall; ended: Promise<unknown> }> =>
    new Promise((resolve) => {
      grpc.stream(Put, (call) => resolve({ call, ended }));
      const ended = openStream();
    });
  return { grpc, server, client, clock, openStream, idleStream };
}

const keyOf = (length: number): { key: Uint8Array } => ({ key: new Uint8Array(length) });

describe('a request', () => {
  test('of the longest length is accepted, and a longer one is refused', async () => {
    const { grpc, client } = await start({
      messageBytesMax: encodedLength(Range.request, keyOf(50)),
    });
    grpc.unary(Range, () => ({}));
    await client.unary(Range, keyOf(50));
    await expect(client.unary(Range, keyOf(51))).rejects.toMatchObject(REFUSED);
  });

  test('on a stream arrives, even if it is much longer than the window of flow control', async () => {
    const { grpc, client } = await start({ messageBytesMax: 10_000_000 });
    const length = new Promise((resolve) => {
      grpc.bidiStream(Put, async function* (requests) {
        for await (const { key } of requests) {
          resolve(key.length);
          yield {};
        }
      });
    });
    client.stream(Put).send(keyOf(8_000_000));
    expect(await within(length, 'the request')).toBe(8_000_000);
  });

  test('is reported once when it is long, and may be refused then', async () => {
    const onLongRequest = vi.fn();
    const { grpc, client, openStream } = await start({ onLongRequest });
    const handle = vi.fn(() => ({}));
    grpc.unary(Range, handle);
    grpc.stream(Put, () => {});
    // The prefix, the tag and the length of the key take eight bytes.
    await client.unary(Range, keyOf(SHORT_REQUEST_BYTES - 8));
    expect(onLongRequest).not.toHaveBeenCalled();
    await client.unary(Range, keyOf(SHORT_REQUEST_BYTES - 7));
    await client.unary(Range, keyOf(2 * SHORT_REQUEST_BYTES));
    expect(onLongRequest).toHaveBeenCalledTimes(2);
    onLongRequest.mockImplementation(() => {
      throw new HoldfastError('unauthenticated', 'log in first');
    });
    const long = keyOf(SHORT_REQUEST_BYTES);
    await expect(client.unary(Range, long)).rejects.toMatchObject({ code: 'unauthenticated' });
    expect(await openStream(long)).toMatchObject({ code: 'unauthenticated' });
    expect(handle).toHaveBeenCalledTimes(3);
  });
});

describe('a connection that holds all its memory', () => {
  const BUDGET_BYTES = 1_000_000;

  async function startFull() {
    const started = await start({}, BUDGET_BYTES);
    const { call } = await started.idleStream();
    const { session } = call;
    const fill = (): void => void call.countBytesUntilEnd(0.75 * session.budget.bytesMax);
    return { ...started, call, fill };
  }

  test("can't run another call until one finishes", async () => {
    const { grpc, client, call, fill } = await startFull();
    const handle = vi.fn(() => ({}));
    grpc.unary(Range, handle);
    fill();
    await expect(client.unary(Range, keyOf(1))).rejects.toMatchObject(REFUSED);
    expect(handle).not.toHaveBeenCalled();
    call.end();
    await client.unary(Range, keyOf(1));
  });

  test('opens no further stream', async () => {
    const { grpc, openStream, fill } = await startFull();
    const handle = vi.fn(async () => {});
    grpc.stream(Put, handle);
    fill();
    expect(await openStream()).toMatchObject(REFUSED);
    expect(handle).not.toHaveBeenCalled();
  });

  test('may send short requests on an open stream, but no long one', async () => {
    const { grpc, client, fill } = await startFull();
    grpc.bidiStream(Put, async function* (requests) {
      for await (const _ of requests) yield {};
    });
    const stream = client.stream(Put);
    const responses = stream.responses()[Symbol.asyncIterator]();
    const ask = (length: number): Promise<unknown> => {
      stream.send(keyOf(length));
      return responses.next();
    };
    await ask(1);
    fill();
    expect(await ask(1)).toMatchObject({ done: false });
    await expect(ask(2 * SHORT_REQUEST_BYTES)).rejects.toMatchObject(REFUSED);
  });
});

describe('a response that cannot be encoded', () => {
  const INVALID = { header: { revision: 0.5 } };

  test('fails its unary call', async () => {
    const { grpc, client } = await start();
    grpc.unary(Range, async () => INVALID);
    await expect(client.unary(Range, {})).rejects.toThrow('not an integer');
    expect(grpc.active).toBe(0);
  });

  test('fails its stream', async () => {
    const { call, ended } = await (await start()).idleStream();
    expect(call.send(INVALID)).toBe(false);
    expect(await ended).toMatchObject({ message: expect.stringContaining('not an integer') });
  });
});

describe('a call', () => {
  test('that has ended sends nothing, counts no memory, and is reported once', async () => {
    const onCallEnd = vi.fn();
    const { call, ended } = await (await start({ onCallEnd })).idleStream();
    await call.drained();
    call.end();
    call.fail(new HoldfastError('unavailable', 'too late'));
    expect([call.send({}), call.countBytesUntilEnd(1)]).toEqual([false, false]);
    await expect(call.drained()).rejects.toMatchObject({ code: 'cancelled' });
    expect(await ended).toBeUndefined();
    expect(call.session.lastingBytes).toBe(0);
    expect(onCallEnd.mock.calls.map(([, code]) => code)).toEqual([0]);
  });

  test('whose client leaves wakes its waiting sender, and has an aborted signal', async () => {
    const { client, idleStream } = await start();
    const { call } = await idleStream();
    // Nothing is written before the next tick, and the client reads nothing after this one.
    while (call.send({ prevKv: keyOf(100_000) }));
    const drained = call.drained();
    client.destroy();
    await expect(drained).rejects.toMatchObject({ code: 'cancelled' });
    expect(call.signal.reason).toMatchObject({ code: 'cancelled' });
  });

  test('fails when its deadline passes on the server, and its late response is ignored', async () => {
    const onCallEnd = vi.fn();
    const { grpc, client, clock } = await start({ onCallEnd });
    grpc.unary(
      Range,
      (_request, { signal }) =>
        new Promise((resolve) => signal.addEventListener('abort', () => resolve({}))),
    );
    const call = client.unary(Range, {}, { deadlineMs: 500 });
    await eventually(() => grpc.active === 1, 'the call');
    clock.advance(499);
    expect(grpc.active).toBe(1);
    // A deadline may expire 8 ms late.
    clock.advance(1 + 8);
    await expect(call).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'unknown' });
    expect(onCallEnd.mock.calls.map(([, code]) => code)).toEqual([4]);
  });
});

test('a closed server leaves no timer that would keep the process running', async () => {
  const { server, clock } = await start();
  await server.close();
  expect(clock.pending).toBe(0);
});
