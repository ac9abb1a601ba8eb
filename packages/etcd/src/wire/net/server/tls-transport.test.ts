import type { Socket } from 'node:net';
import { PassThrough } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { TlsTransport } from './tls-transport.ts';

test('after the handshake, TLS gets the bytes in pieces, each in its turn, and then their end', async () => {
  const raw = new PassThrough({ autoDestroy: false });
  const waiting: (() => boolean)[] = [];
  const transport = new TlsTransport(raw as unknown as Socket, (step) => void waiting.push(step));
  transport.allowHalfOpen = true;
  transport.onSecure();
  const received: Buffer[] = [];
  transport.on('data', (bytes) => received.push(bytes));
  const sent = Buffer.from(Array.from({ length: 10_000 }, (_, i) => i % 251));
  // The header of one record of application data.
  sent.set([23, 3, 3]);
  sent.writeUInt16BE(sent.length - 5, 3);
  raw.end(sent);
  await nextTurn();
  expect(received).toEqual([]);
  const [processPart] = waiting;
  while (processPart!()) await nextTurn();
  await expect.poll(() => transport.readableEnded).toBe(true);
  expect(received.map(({ length }) => length)).toEqual([4_096, 4_096, 1_808]);
  expect(Buffer.concat(received)).toEqual(sent);
});
