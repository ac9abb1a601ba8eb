/** Tests the HTTP side of a server with browsers, proxies, and slow or malicious clients. */

import { once } from 'node:events';
import { request } from 'node:http';
import { connect, type Socket } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { utf8 } from '../../../holdfast/src/base/bytes.ts';
import { ManualClock } from '../../../holdfast/src/base/clock.ts';
import { HoldfastError } from '../../../holdfast/src/model/errors.ts';
import { openMemoryKv } from '../../src/kv/memory/kv.ts';
import { serve } from '../../src/server/serve.ts';
import { PREFACE } from '../../src/wire/http2/frame.ts';
import { KVService } from '../../src/wire/messages/methods.ts';
import { encodeFrame, rawFrame } from '../http2/frame-codec.ts';
import { ServerFixture } from './server-fixture.ts';

let fixture: ServerFixture;

beforeAll(async () => {
  fixture = await ServerFixture.open({ maxConnectionsPerAddress: 64 });
});

afterAll(() => fixture[Symbol.asyncDispose]());

function ask(
  path: string,
  headers: Record<string, string>,
  method = 'GET',
  port = fixture.server.port,
): Promise<number> {
  return new Promise((resolve, reject) => {
    const sent = request(
      { host: '127.0.0.1', port, path, method, headers, agent: false },
      (response) => {
        response.resume();
        resolve(response.statusCode ?? 0);
      },
    );
    sent.on('error', reject);
    sent.end(method === 'POST' ? '{"key":"YQ=="}' : undefined);
  });
}

describe('a browser', () => {
  test('a foreign Host or Origin is refused', async () => {
    const own = `127.0.0.1:${fixture.server.port}`;
    for (const [path, method] of [
      ['/health', 'GET'],
      ['/metrics', 'GET'],
      ['/v3/kv/range', 'POST'],
    ] as const) {
      expect(await ask(path, {}, method)).toBe(200);
      expect(await ask(path, { host: `localhost:${fixture.server.port}` }, method)).toBe(200);
      expect(await ask(path, { host: own, origin: `http://${own}` }, method)).toBe(200);
      expect(await ask(path, { host: 'evil.example' }, method)).toBe(403);
      expect(await ask(path, { host: `evil.example:${fixture.server.port}` }, method)).toBe(403);
      for (const origin of ['http://evil.example', 'null', 'http://127.0.0.1:1', 'file://', 'x']) {
        expect([origin, await ask(path, { host: own, origin }, method)]).toEqual([origin, 403]);
      }
    }
  });

  test('names are not decoded, because that takes milliseconds for a long one', async () => {
    const own = `localhost:${fixture.server.port}`;
    const encoded = own.replace('l', '%6c');
    expect(await ask('/health', { host: encoded }, 'GET')).toBe(403);
    expect(await ask('/health', { host: own, origin: `http://${encoded}` }, 'GET')).toBe(403);
  });

  test('a name that resolves to this server is refused on every address, unless it is advertised', async () => {
    const advertise = ['http://holdfast.internal:2379'];
    for (const host of ['127.0.0.1', '0.0.0.0']) {
      await using open = await ServerFixture.open({
        listen: { host, port: 0 },
        insecure: true,
        advertise,
      });
      const { port } = open.server;
      const as = (name: string): Promise<number> =>
        ask(
          '/v3/kv/range',
          { host: `${name}:${port}`, origin: `http://${name}:${port}` },
          'POST',
          port,
        );
      expect(await as('evil.example')).toBe(403);
      expect(await as('holdfast.internal')).toBe(200);
      expect(await as('localhost')).toBe(200);
      expect(await as('192.0.2.7')).toBe(200);
      expect(await as('[2001:db8::1]')).toBe(200);
    }
  });

  test('an advertised address without a scheme is refused at the start', async () => {
    for (const address of ['MyHost:2379', 'myhost', 'ftp://myhost']) {
      const opening = ServerFixture.open({ advertise: [address] });
      await expect(opening).rejects.toThrow(`Can't advertise "${address}"`);
    }
    await using open = await ServerFixture.open({
      advertise: ['http://MyHost:2379', 'unix:///run/x'],
    });
    const { port } = open.server;
    expect(await ask('/version', { host: 'myhost' }, 'GET', port)).toBe(200);
    expect(await ask('/version', { host: 'a b' }, 'GET', port)).toBe(403);
  });

  test('the port for probes refuses the same names', async () => {
    const advertise = ['http://holdfast.internal:2379'];
    await using open = await ServerFixture.open({ probes: { port: 0 }, advertise });
    const { probesPort } = open.server;
    const as = (name: string, origin?: string): Promise<number> => {
      const headers = { host: `${name}:${probesPort}`, ...(origin ? { origin } : {}) };
      return ask('/metrics', headers, 'GET', probesPort);
    };
    for (const name of ['holdfast.internal', 'localhost', '192.0.2.7']) {
      expect([name, await as(name)]).toEqual([name, 200]);
    }
    expect(await as('evil.example')).toBe(403);
    expect(await as('localhost', 'http://evil.example')).toBe(403);
  });

  test('forwarding headers do not change the caller’s address', async () => {
    await using small = await ServerFixture.open({ maxConnectionsPerAddress: 2 });
    const open = async (address: string): Promise<Socket> => {
      const socket = connect(small.server.port, '127.0.0.1');
      await once(socket, 'connect');
      socket.on('error', () => {});
      socket.write(`GET /health HTTP/1.1\r\nhost: localhost\r\nx-forwarded-for: ${address}\r\n`);
      socket.write(`forwarded: for=${address}\r\nx-real-ip: ${address}\r\n\r\n`);
      return socket;
    };
    const sockets = [await open('10.0.0.1'), await open('10.0.0.2')];
    for (const socket of sockets) await once(socket, 'data');
    const third = await open('10.0.0.3');
    expect(await ended(third)).toBe('closed');
    for (const socket of sockets) socket.destroy();
  });
});

/** Resolves when the connection is closed. */
async function ended(socket: Socket): Promise<string> {
  if (socket.destroyed) return 'closed';
  return new Promise((resolve) => {
    socket.once('close', () => resolve('closed'));
    socket.on('error', () => {});
    socket.resume();
  });
}

describe('connections', () => {
  test('connections per address are bounded before authentication', async () => {
    await using small = await ServerFixture.open({ maxConnectionsPerAddress: 3 });
    const sockets = Array.from({ length: 5 }, () => connect(small.server.port, '127.0.0.1'));
    const ends = sockets.map(ended);
    await Promise.all([ends[0], ends[1]]);
    expect(await small.server.metrics!.render()).toContain('holdfast_connections 3');
    for (const socket of sockets) socket.destroy();
    await Promise.all(ends);
  });

  test('a connection that does not finish its handshake is closed', async () => {
    const clock = new ManualClock();
    const kv = await openMemoryKv({ clock });
    const server = await serve({ kv, clock, listen: { port: 0 } });
    const said = ['', 'PRI * HT', Buffer.from(PREFACE), 'GE'];
    const sockets = await Promise.all(
      said.map(async (text) => {
        const socket = connect(server.port, '127.0.0.1');
        await once(socket, 'connect');
        if (text.length > 0) socket.write(text);
        return socket;
      }),
    );
    // The last connection uses HTTP/1.1, whose timeouts belong to Node.js.
    const ends = sockets.slice(0, 3).map(ended);
    while (!(await server.metrics!.render()).includes('holdfast_connections 4')) {
      await nextTurn();
    }
    const over = Promise.all(ends);
    let done = false;
    void over.then(() => {
      done = true;
    });
    for (let turn = 0; !done && turn < 10_000; turn++) {
      clock.advance(1_000);
      await nextTurn();
    }
    expect(await over).toEqual(['closed', 'closed', 'closed']);
    sockets[3]!.destroy();
    await server.close();
    await kv.close();
  });

  test('a client that resets streams at once is bounded, and others are served', async () => {
    const socket = connect(fixture.server.port, '127.0.0.1');
    await once(socket, 'connect');
    const end = ended(socket);
    socket.write(PREFACE);
    socket.write(encodeFrame({ type: 'settings', ack: false, entries: [] }));
    // In HPACK: the method, scheme, path and content type of a call.
    const block = Buffer.from(
      '\x83\x86\x04\x14/etcdserverpb.KV/Put\x0f\x10\x10application/grpc',
      'latin1',
    );
    for (let stream = 1; stream < 40_000 && !socket.destroyed; stream += 2) {
      socket.write(rawFrame(1, 0x4, stream, block));
      socket.write(encodeFrame({ type: 'rst-stream', stream, code: 8 }));
      if (stream % 500 === 1) await nextTurn();
    }
    expect(await end).toBe('closed');
    await fixture.client().unary(KVService.Range, { key: utf8('a') });
  });

  test('endless header frames close the session, not the server', async () => {
    const socket = connect(fixture.server.port, '127.0.0.1');
    await once(socket, 'connect');
    const end = ended(socket);
    socket.write(PREFACE);
    socket.write(encodeFrame({ type: 'settings', ack: false, entries: [] }));
    socket.write(rawFrame(1, 0x1, 1, Uint8Array.of(0x83, 0x86, 0x84)));
    const more = rawFrame(9, 0, 1, new Uint8Array(8_000).fill(0x82));
    for (let frame = 0; frame < 2_000 && !socket.destroyed; frame++) {
      socket.write(more);
      if (frame % 20 === 0) await nextTurn();
    }
    expect(await end).toBe('closed');
    await fixture.client().unary(KVService.Range, { key: utf8('a') });
  });

  test('malformed HTTP and JSON get an answer or an end, and are no fault of the software', async () => {
    for (const line of [
      'GET //[ HTTP/1.1',
      'GET http://[ HTTP/1.1',
      'POST /v3/kv/put?%zz HTTP/1.1',
    ]) {
      const socket = connect(fixture.server.port, '127.0.0.1');
      const end = ended(socket);
      socket.end(`${line}\r\nhost: localhost\r\nconnection: close\r\ncontent-length: 0\r\n\r\n`);
      await end;
    }
    for (const body of [
      '',
      '{',
      '[]',
      'null',
      '"',
      '{"key":5}',
      '{"key":"%%"}',
      '{"__proto__":{}}',
    ]) {
      const { status } = await fixture.json('/v3/kv/range', body);
      expect([body, status]).not.toEqual([body, 500]);
    }
    expect(fixture.logged.filter((line) => line.includes('fault'))).toEqual([]);
  });
});

describe('open addresses', () => {
  test('no configuration falls back to plain text in silence: an open address is refused', async () => {
    await using plain = await ServerFixture.open();
    for (const host of ['0.0.0.0', '::']) {
      const started = serve({ kv: plain.kv, listen: { host, port: 0 } });
      await expect(started).rejects.toMatchObject({ code: 'invalid-argument' });
    }
  });

  test('a proxy or backend endpoint that points to ourselves is detected: nobody answers there yet', async () => {
    const { openBackend } = await import('../../../holdfast/src/backend/open.ts');
    await using held = await ServerFixture.open();
    const port = held.server.port;
    await held.server.close();
    const opened = openBackend(`etcd://127.0.0.1:${port}`, { callTimeout: 500 });
    const error = await opened.then(
      () => undefined,
      (reason: unknown) => reason,
    );
    expect(HoldfastError.is(error, 'unavailable')).toBe(true);
  });
});
