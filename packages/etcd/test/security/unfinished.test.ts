/**
 * Tests that clients that leave requests unfinished or responses unread only exhaust their own
 * share of the memory budget. Other requests must still succeed.
 */
import { once } from 'node:events';
import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2';
import { connect, type Socket } from 'node:net';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { eventually } from '../../../../test/support/waiting.ts';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { KVService } from '../../src/wire/messages/methods.ts';
import { ServerFixture } from './server-fixture.ts';

const MIB = 2 ** 20;
const ATTACKERS = 12;
const SENT_BYTES = 1.5 * MIB;
/** An incomplete gRPC message that announces 2 MB. */
const PART_OF_MESSAGE = Buffer.alloc(SENT_BYTES);
PART_OF_MESSAGE.writeUInt32BE(2_000_000, 1);
const PART_OF_OBJECT = Buffer.from(`{"key":"${'a'.repeat(SENT_BYTES)}`);

interface Attacker {
  isClosed(): boolean;
}

const sockets: (Socket | ClientHttp2Session)[] = [];
let fixture: ServerFixture;

afterEach(async () => {
  for (const socket of sockets.splice(0)) socket.destroy();
  await fixture[Symbol.asyncDispose]();
});

function overHttp2(path: string, body: Buffer): Attacker {
  const session = connectHttp2(fixture.server.url);
  sockets.push(session);
  session.on('error', () => {});
  let isClosed = false;
  const stream = session.request({
    ':method': 'POST',
    ':path': path,
    'content-type': 'application/grpc',
    te: 'trailers',
  });
  stream.on('error', () => {});
  stream.on('close', () => {
    isClosed = true;
  });
  stream.resume();
  stream.write(body);
  return { isClosed: () => isClosed };
}

function overHttp1(path: string, body: Buffer, isWhole = false): Attacker {
  const socket = connect(fixture.server.port, '127.0.0.1');
  sockets.push(socket);
  socket.on('error', () => {});
  const length = isWhole ? body.length : 3_000_000;
  socket.write(`POST ${path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: ${length}\r\n\r\n`);
  socket.write(body);
  if (!isWhole) socket.resume();
  return { isClosed: () => socket.destroyed };
}

const BEGUN: Readonly<Record<string, () => Attacker>> = {
  'a gRPC request': () => overHttp2('/etcdserverpb.KV/Put', PART_OF_MESSAGE),
  'a message on a gRPC stream': () => overHttp2('/etcdserverpb.Watch/Watch', PART_OF_MESSAGE),
  'a JSON request over HTTP/1.1': () => overHttp1('/v3/kv/put', PART_OF_OBJECT),
  'an object on a JSON stream over HTTP/1.1': () => overHttp1('/v3/watch', PART_OF_OBJECT),
};

async function honestPut(): Promise<void> {
  const client = fixture.client();
  await client.unary(KVService.Put, { key: utf8('honest'), value: new Uint8Array(100_000) });
  client.destroy();
}

describe('a client that does not finish', () => {
  test.each(Object.entries(BEGUN))('%s does not block a 100 KB request', async (_what, begin) => {
    const clock = new ManualClock();
    fixture = await ServerFixture.open({ clock, clientMemoryBytesMax: 8 * MIB });
    const attackers = Array.from({ length: ATTACKERS }, begin);
    // The attackers send twice the budget, so some must be closed.
    const closed = (): number => attackers.filter((attacker) => attacker.isClosed()).length;
    await eventually(() => {
      // Long requests are read at a limited rate, which depends on the clock.
      clock.advance(500);
      return closed() >= 5;
    }, 'the largest to be closed');
    for (let i = 0; i < 5; i++) await honestPut();
    expect(closed()).toBeLessThan(ATTACKERS);
  });

  test.each(Object.entries(BEGUN))('%s loses it after a minute', async (_what, begin) => {
    const clock = new ManualClock();
    fixture = await ServerFixture.open({ clock });
    const attacker = begin();
    const { metrics } = fixture.server;
    await eventually(
      async () => (await metrics!.render()).includes('holdfast_connections 1'),
      'its connection',
    );
    // These requests complete only after the server has read the data of the attacker.
    for (let i = 0; i < 5; i++) await honestPut();
    clock.advance(50_000);
    await honestPut();
    expect(attacker.isClosed()).toBe(false);
    await eventually(() => {
      clock.advance(5_000);
      return attacker.isClosed();
    }, 'the end of the request');
  });
});

describe('a client that does not read', () => {
  const all = { key: 'AA==', range_end: 'AA==' };

  beforeEach(async () => {
    fixture = await ServerFixture.open({ clientMemoryBytesMax: 8 * MIB });
    const client = fixture.client();
    // A response must not fit into the kernel's buffers, which take about 4 MB.
    for (let i = 0; i < 60; i++) {
      await client.unary(KVService.Put, { key: utf8(`k${i}`), value: new Uint8Array(100_000) });
    }
  });

  test('over HTTP/1.1 makes the server keep no more than the budget', async () => {
    const body = Buffer.from(JSON.stringify(all));
    // All responses together have 64 MB.
    for (let i = 0; i < 8; i++) overHttp1('/v3/kv/range', body, true);
    // Each socket gets the beginning of its response, or is closed.
    await Promise.allSettled(sockets.map((socket) => once(socket, 'readable')));
    for (let i = 0; i < 5; i++) await honestPut();
    const held = /^holdfast_client_memory_bytes (\d+)/m.exec(
      await fixture.server.metrics!.render(),
    );
    expect(Number(held?.[1])).toBeGreaterThan(100_000);
    expect(Number(held?.[1])).toBeLessThanOrEqual(8 * MIB);
  });
});

test('streams without a message count with the headers that opened them', async () => {
  fixture = await ServerFixture.open();
  const session = connectHttp2(fixture.server.url);
  sockets.push(session);
  session.on('error', () => {});
  const pads = Array.from({ length: 100 }, (_, i) => [`x-${i}`, 'x'.repeat(50)]);
  for (let i = 0; i < 50; i++) {
    const stream = session.request({
      ':method': 'POST',
      ':path': '/etcdserverpb.Watch/Watch',
      'content-type': 'application/grpc',
      te: 'trailers',
      ...Object.fromEntries(pads),
    });
    stream.on('error', () => {});
  }
  const { clientMemory } = fixture.server.backend;
  await eventually(() => clientMemory.heldBytes > 50 * 10_000, 'them to be counted');
  session.destroy();
  await eventually(() => clientMemory.heldBytes === 0, 'them to be forgotten');
});

test('the last request of an idle JSON stream counts', async () => {
  fixture = await ServerFixture.open();
  const request = { cancel_request: { watch_id: 1 }, unknown: 'a'.repeat(1_000_000) };
  overHttp1('/v3/watch', Buffer.from(JSON.stringify(request)));
  const { clientMemory } = fixture.server.backend;
  await eventually(() => clientMemory.heldBytes >= 2_000_000, 'it to be counted');
});
