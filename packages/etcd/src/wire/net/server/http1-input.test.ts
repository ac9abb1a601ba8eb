import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { turn, within } from '../../../../../../test/support/waiting.ts';
import { Scheduler } from '../limits/scheduler.ts';
import { scheduleHttp1Input } from './http1-input.ts';

const HEAD = 'POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n';
/** A body of 20,000 digits in chunks of one byte. */
const DIGITS = Array.from({ length: 20_000 }, (_, i) => String(i % 10));
const BODY = `${DIGITS.map((digit) => `1\r\n${digit}\r\n`).join('')}0\r\n\r\n`;

let server: Server;
let client: Socket;
let faults: unknown[];

beforeEach(async () => {
  // Each part takes at least a millisecond on this clock.
  faults = [];
  let nowMs = 0;
  const scheduler = new Scheduler({ now: () => nowMs++ });
  server = createServer();
  server.on('connection', (socket) =>
    scheduleHttp1Input(socket, scheduler, (error) => faults.push(error)),
  );
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  client = connect((server.address() as AddressInfo).port, '127.0.0.1');
});

afterEach(() => {
  client.destroy();
  server.close();
  server.closeAllConnections();
});

async function nextRequest(): Promise<[IncomingMessage, ServerResponse]> {
  const request = once(server, 'request') as Promise<[IncomingMessage, ServerResponse]>;
  return await within(request, 'a request', 10_000);
}

test('a body of tiny chunks takes only a small part of each turn of the event loop', async () => {
  client.write(HEAD + BODY);
  const [request] = await nextRequest();
  let received = 0;
  request.on('data', (part: Buffer) => {
    received += part.length;
  });
  let most = 0;
  while (!request.complete) {
    const before = received;
    await turn();
    most = Math.max(most, received - before);
  }
  expect(received).toBe(DIGITS.length);
  expect(most).toBeLessThan(3_000);
});

test('a body that is read slowly arrives complete, and so does the next request', async () => {
  for (let i = 0; i < 2; i++) {
    client.write(HEAD + BODY);
    const [request, response] = await nextRequest();
    let body = '';
    for await (const part of request) {
      body += part;
      await turn();
    }
    expect(body === DIGITS.join('')).toBe(true);
    response.end();
  }
});

/** The first request begins in the first part of the input and ends in the second. A third part waits behind it. */
const TWO_REQUESTS = Array(2)
  .fill(`GET / HTTP/1.1\r\nhost: a\r\n${'a: b\r\n'.repeat(600)}\r\n`)
  .join('');

test('a client may leave while a part of its input waits', async () => {
  const [[socket]] = await Promise.all([
    once(server, 'connection') as Promise<[Socket]>,
    once(client, 'connect'),
  ]);
  const closed = once(socket, 'close').catch(() => {});
  server.once('request', (_request, response: ServerResponse) => {
    client.resetAndDestroy();
    // The write fails immediately, but the socket is destroyed only later.
    response.writeContinue();
  });
  client.write(TWO_REQUESTS);
  await within(closed, 'the end of the connection');
  expect(faults).toEqual([]);
});

test('a request listener that throws ends only its own connection', async () => {
  server.once('request', () => {
    throw new Error('a bug');
  });
  const closed = once(client, 'close');
  client.write(TWO_REQUESTS);
  await within(closed, 'the end of the connection');
  expect(faults.map(String)).toEqual(['Error: a bug']);
});
