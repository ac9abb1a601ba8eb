import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { connect, type Socket } from 'node:net';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { eventually, turn, within } from '../../../../../test/support/waiting.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { ClientMemoryBudget } from '../../wire/net/limits/client-memory-budget.ts';
import { REQUEST_MS } from '../../wire/net/server/grpc-server-call.ts';
import { type Exchange, page, respond } from './exchange.ts';
import { http1Server, LINGER_MS } from './http1.ts';

let open: Exchange[];
let begun: string[];
let budget: ClientMemoryBudget;
let clock: ManualClock;
let server: ReturnType<typeof http1Server>;
let socket: Socket;
let answers: string;

beforeEach(async () => {
  [open, begun, answers] = [[], [], ''];
  budget = new ClientMemoryBudget();
  clock = new ManualClock();
  const handle = async (exchange: Exchange): Promise<void> => {
    open.push(exchange);
    begun.push(exchange.target);
  };
  const onFault = (error: unknown): void => expect.fail(String(error));
  const shutdown = new AbortController().signal;
  server = http1Server({ endpoints: { handle }, shutdown, budget, clock, onFault });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  socket = connect((server.address() as AddressInfo).port, '127.0.0.1');
  socket.on('error', () => {});
  socket.on('data', (bytes) => {
    answers += bytes;
  });
});

afterEach(() => {
  socket.destroy();
  server.close();
  server.closeAllConnections();
});

/** Sends requests without waiting for their responses. */
function pipeline(count: number, header = ''): void {
  const requests = Array.from({ length: count }, (_, i) => `GET /${i} HTTP/1.1\r\nhost: a\r\n`);
  socket.write(requests.map((request) => `${request}${header}\r\n`).join(''));
}

test("a client that half-closed its connection doesn't wait forever for a page", async () => {
  pipeline(1);
  socket.end();
  await eventually(() => open[0]?.socket.readableEnded === true, 'the end of the input');
  expect(open[0]!.signal.aborted).toBe(false);
  clock.advance(LINGER_MS);
  await eventually(() => open[0]!.signal.aborted, 'the end of the request');
});

test('a pipelined request may be quiet after a response that had to wait for its reader', async () => {
  pipeline(2);
  await eventually(() => open.length === 1, 'the first request');
  respond(open[0]!, page(200, 'text/plain', 'x'.repeat(2 ** 24)));
  expect(open[0]!.socket.timeout).toBeGreaterThan(0);
  await eventually(() => open.length === 2, 'the second request');
  expect(open[1]!.socket.timeout).toBe(0);
});

test('pipelined requests are handled one after another', async () => {
  pipeline(9);
  for (let i = 0; i < 9; i++) {
    await eventually(() => open.length > 0, 'a request');
    await turn();
    expect(begun).toHaveLength(i + 1);
    respond(open.pop()!, page(200, 'text/plain', `answer ${i}`));
  }
  await eventually(() => answers.includes('answer 8'), 'the last answer');
  expect(answers.match(/answer \d/g)).toEqual(Array.from({ length: 9 }, (_, i) => `answer ${i}`));
  pipeline(1);
  await eventually(() => open.length === 1, 'another request');
});

test('a pipelined request waits for a limited time, because its client may have left', async () => {
  pipeline(3);
  await eventually(() => budget.heldBytes > 0, 'the waiting requests');
  respond(open.pop()!, page(200, 'text/plain', 'first'));
  await eventually(() => open.length === 1, 'the second request');
  clock.advance(REQUEST_MS);
  await eventually(() => open[0]!.signal.aborted, 'the end of the connection');
  expect(begun).toEqual(['/0', '/1']);
});

test("the limit doesn't apply to a pipelined request that has already started", async () => {
  pipeline(2);
  await eventually(() => budget.heldBytes > 0, 'the waiting request');
  respond(open.pop()!, page(200, 'text/plain', 'first'));
  await eventually(() => open.length === 1, 'the second request');
  clock.advance(REQUEST_MS);
  expect(open[0]!.socket.destroyed).toBe(false);
});

test('a client that pipelines more than a few requests loses its connection', async () => {
  pipeline(500);
  await once(socket, 'close');
  expect(begun).toEqual(['/0']);
  expect(open[0]!.signal.aborted).toBe(true);
});

// By default Node.js would refuse these requests itself, and queue any number of refusals.
test.each(['host: a\r\nexpect: x', 'a: b'])(
  'so does one that pipelines requests with %j',
  async (headers) => {
    pipeline(1);
    socket.write(`GET / HTTP/1.1\r\n${headers}\r\n\r\n`.repeat(500));
    await within(once(socket, 'close'), 'the connection to close');
  },
);

test('a request without Host is refused, one with an unknown expectation is not', async () => {
  pipeline(1, 'expect: x\r\n');
  await eventually(() => open.length === 1, 'the request');
  respond(open.pop()!, page(200, 'text/plain', 'done'));
  socket.write('GET / HTTP/1.1\r\n\r\n');
  await eventually(() => answers.includes('The Host header is missing'), 'the refusal');
  expect(answers.match(/HTTP\/1.1 \d+/g)).toEqual(['HTTP/1.1 200', 'HTTP/1.1 400']);
});

test('the budget includes the headers of waiting requests', async () => {
  pipeline(9, `x-long: ${'x'.repeat(10_000)}\r\n`);
  await eventually(() => budget.heldBytes > 9 * 10_000, 'what they take');
  socket.destroy();
  await eventually(() => budget.heldBytes === 0, 'nothing to be held');
});

test('the budget includes what is read ahead of a waiting request', async () => {
  pipeline(1);
  socket.write('POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1000000\r\n\r\n');
  socket.write('x'.repeat(1_000_000));
  await eventually(() => budget.heldBytes > 100_000, 'the body to count');
});

describe('a request that is answered early', () => {
  const HEAD = 'POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1000000\r\n\r\n';

  beforeEach(async () => {
    socket.write(HEAD);
    await eventually(() => open.length === 1, 'the request');
    respond(open.pop()!, page(404, 'text/plain', 'not found'));
    await eventually(() => answers.includes('not found'), 'the answer');
  });

  test('loses its connection if its body does not end in time, even while it arrives', async () => {
    const sending = setInterval(() => socket.write('x'), 10);
    try {
      clock.advance(LINGER_MS - 1);
      await turn();
      expect(socket.destroyed).toBe(false);
      clock.advance(1);
      await within(once(socket, 'close'), 'the connection to close');
    } finally {
      clearInterval(sending);
    }
  });

  test('keeps its connection if its body ends in time', async () => {
    socket.write('x'.repeat(1_000_000));
    pipeline(1);
    await eventually(() => open.length === 1, 'the next request');
    clock.advance(LINGER_MS);
    respond(open.pop()!, page(200, 'text/plain', 'second answer'));
    await eventually(() => answers.includes('second answer'), 'its answer');
  });
});

test('a read of an unfinished body fails when the response has ended', async () => {
  socket.write('POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 100\r\n\r\n{');
  await eventually(() => open.length > 0, 'a request');
  const parts = open[0]!.body[Symbol.asyncIterator]();
  await parts.next();
  const next = parts.next();
  respond(open[0]!, page(504, 'text/plain', 'too late'));
  await expect(within(next, 'the end of the read')).rejects.toMatchObject({
    code: 'cancelled',
  });
});
