import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { expect, test } from 'vitest';
import { eventually } from '../../../../../test/support/waiting.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
import { openMemoryKv } from '../../kv/memory/kv.ts';
import { serve } from '../serve.ts';
import { PROBE_CONNECTIONS_MAX } from './probes.ts';

test('idle connections do not block the probes', async () => {
  const kv = await openMemoryKv();
  const server = await serve({ kv, listen: { port: 0 }, probes: { port: 0 } });
  const idle: Socket[] = [];
  const closed: number[] = [];
  const url = `http://127.0.0.1:${server.probesPort}/livez`;
  try {
    for (let at = 0; at < PROBE_CONNECTIONS_MAX; at++) {
      const socket = connect(server.probesPort, '127.0.0.1');
      socket.on('error', () => {});
      socket.once('close', () => closed.push(at));
      idle.push(socket);
      await once(socket, 'connect');
    }
    for (let at = 0; at < 3; at++) {
      const response = await fetch(url, { signal: AbortSignal.timeout(5_000) });
      expect([response.status, response.headers.get('connection')]).toEqual([200, 'close']);
    }
    // Each probe closes its connection, so only the first one needed room.
    await eventually(() => closed.length > 0, 'the oldest connection to be closed');
    expect(closed).toEqual([0]);
  } finally {
    for (const socket of idle) socket.destroy();
    await server.close();
    await kv.close();
  }
});

test('while the store stalls, health checks share one read, and later ones get a newer answer', async () => {
  const kv = await openMemoryKv();
  const server = await serve({ kv, listen: { port: 0 } });
  const stall = deferred<void>();
  let reads = 0;
  server.backend.tryRead = () => {
    reads++;
    return stall.promise;
  };
  const check = (signal?: AbortSignal): Promise<Response> =>
    fetch(`http://127.0.0.1:${server.port}/health`, { signal: signal ?? null });
  try {
    const first = check();
    await eventually(() => reads === 1, 'the first read');
    for (let at = 0; at < 5; at++) await expect(check(AbortSignal.timeout(50))).rejects.toThrow();
    const last = check();
    expect(reads).toBe(1);
    stall.resolve();
    expect([(await first).status, (await last).status]).toEqual([200, 200]);
    expect(reads).toBeGreaterThan(1);
  } finally {
    await server.close();
    await kv.close();
  }
});

// Only Linux has all addresses of 127.0.0.0/8.
test.skipIf(process.platform !== 'linux')(
  'a flood does not close the connection of another address',
  async () => {
    await using kv = await openMemoryKv();
    const server = await serve({ kv, listen: { port: 0 }, probes: { port: 0 } });
    const sockets: Socket[] = [];
    const closed: number[] = [];
    try {
      for (let at = 0; at <= PROBE_CONNECTIONS_MAX; at++) {
        const localAddress = at === 0 ? '127.0.0.2' : '127.0.0.1';
        const socket = connect({ port: server.probesPort, host: '127.0.0.1', localAddress });
        socket.on('error', () => {}).once('close', () => closed.push(at));
        sockets.push(socket);
        await once(socket, 'connect');
      }
      await eventually(() => closed.length > 0, 'a connection to be closed');
      expect(closed).toEqual([1]);
    } finally {
      for (const socket of sockets) socket.destroy();
      await server.close();
    }
  },
);
