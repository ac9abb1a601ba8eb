/**
 * Tests that the JSON gateway spreads out decoding. A few bytes can complete many requests, and
 * decoding them all at once would stall the server.
 */

import { once } from 'node:events';
import { type ClientRequest, request } from 'node:http';
import { setTimeout as pause } from 'node:timers/promises';
import { expect, onTestFinished, test, vi } from 'vitest';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { systemClock } from '../../../../holdfast/src/base/node/system.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { serve } from '../serve.ts';

const STREAMS = 200;

/** Sends the headers of many requests, each on its own connection. */
function beginRequests(url: string, headers = {}): ClientRequest[] {
  return Array.from({ length: STREAMS }, () => {
    const sent = request(url, { method: 'POST', headers }).on('error', () => {});
    onTestFinished(() => void sent.destroy());
    sent.flushHeaders();
    return sent;
  });
}

test.each([
  { path: '/v3/kv/put', body: '{"key":"YQ=="}', method: 'txn' },
  { path: '/v3/watch', body: '{"create_request":{"key":"YQ=="}}', method: 'watch' },
] as const)(
  'requests to $path that arrive together begin in different turns',
  async ({ path, body, method }) => {
    const kv = await openMemoryKv();
    onTestFinished(() => kv.close());
    const clock = new ManualClock();
    let [calls, inThisTurn, most] = [0, 0, 0];
    const counted = (...args: [never, never]): unknown => {
      calls++;
      clock.skip(0.5);
      if (inThisTurn++ === 0) setImmediate(() => (inThisTurn = 0));
      most = Math.max(most, inThisTurn);
      return kv[method](...args);
    };
    const server = await serve({
      kv: { ...kv, [method]: counted },
      clock,
      listen: { port: 0 },
    });
    onTestFinished(() => server.close());
    const requests = beginRequests(server.url + path);
    await pause(200);
    for (const sent of requests) sent.end(body);
    await expect.poll(() => calls, { timeout: 20_000 }).toBeGreaterThanOrEqual(STREAMS);
    expect(most).toBeLessThan(10);
  },
);

test('deadlines that end together expire in different turns', async () => {
  await using kv = await openMemoryKv();
  const server = await serve({ kv, listen: { port: 0 } });
  onTestFinished(() => server.close());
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
  const streams = beginRequests(`${server.url}/v3/watch`, { 'grpc-timeout': '500m' });
  const responses = Promise.all(streams.map((stream) => once(stream, 'response')));
  await pause(200);
  // Blocks the event loop until all deadlines have passed.
  for (const untilMs = systemClock.now() + 600; systemClock.now() < untilMs; );
  for (const [response] of await responses) expect(response.statusCode).toBe(504);
  expect(most).toBeLessThan(STREAMS / 4);
});

test('an open stream counts at least 14 KiB towards the memory budget, until its client leaves', async () => {
  await using kv = await openMemoryKv();
  const server = await serve({ kv, listen: { port: 0 } });
  onTestFinished(() => server.close());
  const { clientMemory } = server.backend;
  const body = '{"create_request":{"key":"YQ=="}}';
  const response = await fetch(`${server.url}/v3/watch`, { method: 'POST', body });
  expect(clientMemory.heldBytes).toBeGreaterThanOrEqual(14 * 1_024);
  await response.body!.cancel();
  await expect.poll(() => clientMemory.heldBytes, { timeout: 20_000 }).toBe(0);
});
