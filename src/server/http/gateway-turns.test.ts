/** A few bytes can complete many requests to the JSON gateway, and decoding all at once would stop the server. */
import { once } from 'node:events';
import { connect as connectHttp2 } from 'node:http2';
import { connect } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';
import { expect, onTestFinished, test, vi } from 'vitest';
import { rawFrame } from '../../../test/http2/frame-codec.ts';
import { concatBytes, EMPTY, utf8 } from '../../base/bytes.ts';
import { systemClock } from '../../base/node/system.ts';
import { openMemoryEngine } from '../../engine/memory/engine.ts';
import { PREFACE } from '../../wire/http2/frame.ts';
import { serve } from '../serve.ts';

const STREAMS = 200;
/** In HPACK: the method, the scheme, and the name `:path`. */
const POST = Uint8Array.of(0x83, 0x86, 0x04);
const LOCALHOST = concatBytes(Uint8Array.of(0x01, 9), utf8('localhost'));

test.each([
  { path: '/v3/kv/put', body: '{"key":"YQ=="}', method: 'txn' },
  { path: '/v3/watch', body: '{"create_request":{"key":"YQ=="}}', method: 'watch' },
] as const)(
  'requests to $path that arrive together begin in different turns',
  async ({ path, body, method }) => {
    const engine = await openMemoryEngine();
    onTestFinished(() => engine.close());
    let [calls, inThisTurn, most] = [0, 0, 0];
    const counted = (...args: [never, never]): unknown => {
      calls++;
      if (inThisTurn++ === 0) setImmediate(() => (inThisTurn = 0));
      most = Math.max(most, inThisTurn);
      return engine[method](...args);
    };
    const server = await serve({ engine: { ...engine, [method]: counted }, listen: { port: 0 } });
    onTestFinished(() => server.close());
    const socket = connect(server.port, '127.0.0.1').on('error', () => {});
    onTestFinished(() => void socket.destroy());
    const ids = Array.from({ length: STREAMS }, (_, i) => 2 * i + 1);
    const head = concatBytes(POST, Uint8Array.of(path.length), utf8(path), LOCALHOST);
    socket.resume().write(concatBytes(PREFACE, rawFrame(4, 0, 0, EMPTY)));
    for (const id of ids)
      socket.write(concatBytes(rawFrame(1, 4, id, head), rawFrame(0, 0, id, utf8(body))));
    await pause(200);
    // Empty trailers end the requests without another part of the body.
    socket.write(concatBytes(...ids.map((id) => rawFrame(1, 5, id, EMPTY))));
    await expect.poll(() => calls, { timeout: 20_000 }).toBeGreaterThanOrEqual(STREAMS);
    expect(most).toBeLessThan(10);
  },
);

test('deadlines that end together expire in different turns', async () => {
  await using engine = await openMemoryEngine();
  const server = await serve({ engine, listen: { port: 0 } });
  onTestFinished(() => server.close());
  const session = connectHttp2(`http://127.0.0.1:${server.port}`);
  onTestFinished(() => session.destroy());
  let [inThisTurn, most] = [0, 0];
  const { abort } = AbortController.prototype;
  const spy = vi.spyOn(AbortController.prototype, 'abort');
  onTestFinished(() => spy.mockRestore());
  spy.mockImplementation(function (this: AbortController, reason) {
    if (reason?.code === 'deadline-exceeded') {
      if (inThisTurn++ === 0) setImmediate(() => (inThisTurn = 0));
      most = Math.max(most, inThisTurn);
    }
    abort.call(this, reason);
  });
  const headers = { ':method': 'POST', ':path': '/v3/watch', 'grpc-timeout': '500m' };
  const streams = Array.from({ length: STREAMS }, () => session.request(headers));
  const responses = Promise.all(streams.map((stream) => once(stream, 'response')));
  await pause(200);
  // Blocks the event loop until all deadlines have passed.
  for (const untilMs = systemClock.now() + 600; systemClock.now() < untilMs; );
  for (const [response] of await responses) expect(response[':status']).toBe(504);
  expect(most).toBeLessThan(STREAMS / 4);
});

test('an open stream counts at least 14 KiB towards the memory budget, until its client leaves', async () => {
  await using engine = await openMemoryEngine();
  const server = await serve({ engine, listen: { port: 0 } });
  onTestFinished(() => server.close());
  const { clientMemory } = server.backend;
  const body = '{"create_request":{"key":"YQ=="}}';
  const response = await fetch(`${server.url}/v3/watch`, { method: 'POST', body });
  expect(clientMemory.heldBytes).toBeGreaterThanOrEqual(14 * 1_024);
  await response.body!.cancel();
  await expect.poll(() => clientMemory.heldBytes, { timeout: 20_000 }).toBe(0);
});
