import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer as createHttpServer } from 'node:http';
import { type AddressInfo, connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { connect as connectTls, type TlsOptions } from 'node:tls';
import { afterEach, beforeAll, describe, expect, test } from 'vitest';
import { locate } from '../../../../../scripts/packages.mjs';
import { eventually } from '../../../../../test/support/waiting.ts';
import { ManualClock } from '../../../../holdfast/src/base/clock.ts';
import { deferred } from '../../../../holdfast/src/base/deferred.ts';
import { type Certificate, certificate } from '../../../test/http2/harness.ts';
import { Scheduler } from './limits/scheduler.ts';
import { type Http2Server, listen } from './server/server.ts';
import { HANDSHAKE_BYTES_MAX } from './server/tls-transport.ts';

/** The first message of a TLS client. */
async function clientHello(): Promise<Buffer> {
  const listener = createServer().listen(0, '127.0.0.1');
  await once(listener, 'listening');
  const { port } = listener.address() as AddressInfo;
  connectTls({ port, host: '127.0.0.1', servername: 'localhost' }).on('error', () => {});
  const [socket] = await once(listener, 'connection');
  const [hello] = await once(socket, 'data');
  socket.destroy();
  listener.close();
  return hello;
}

describe.skipIf(!locate('openssl'))('a TLS handshake (openssl makes the certificate)', () => {
  let made: Certificate;
  let server: Http2Server;
  const refused = deferred<string>();

  beforeAll(() => {
    const directory = mkdtempSync(join(tmpdir(), 'holdfast-tls-'));
    made = certificate(directory);
    rmSync(directory, { recursive: true });
  });
  afterEach(() => server.close());

  async function start(tls: TlsOptions, clock = new ManualClock()): Promise<void> {
    const http1 = createHttpServer(async (request, response) => {
      response.end(`received ${(await text(request)).length}`);
    });
    server = await listen({
      port: 0,
      tls: { ...made, ...tls },
      http1,
      scheduler: new Scheduler(clock),
      accept: () => expect.fail('HTTP/2'),
      onHandshakeError: refused.resolve,
    });
  }

  test('has a turn of the event loop for itself', async () => {
    const begun = [0];
    const clock = new ManualClock();
    // Called for the first message, before its expensive part.
    const SNICallback: TlsOptions['SNICallback'] = (_name, done) => {
      begun[begun.length - 1]!++;
      // A fast machine would fit several handshakes into the time of a turn.
      clock.skip(2);
      done(null);
    };
    await start({ SNICallback }, clock);
    const hello = await clientHello();
    const sockets = Array.from({ length: 40 }, () => connect(server.port, '127.0.0.1'));
    for (const socket of sockets) socket.on('error', () => {});
    await eventually(() => server.connections === 40, 'all connections');
    for (const socket of sockets) socket.write(hello);
    const total = (): number => begun.reduce((sum, count) => sum + count);
    const nextTurn = (): void => {
      begun.push(0);
      if (total() < 40) setImmediate(nextTurn);
    };
    nextTurn();
    await eventually(() => total() === 40, 'all handshakes');
    // One turn of this test can overlap two turns of the server.
    expect(Math.max(...begun)).toBeLessThanOrEqual(2);
    for (const socket of sockets) socket.destroy();
  });

  /** Sends a request together with the end of the handshake. Returns the last line of the response. */
  async function post(length: number, cert: string): Promise<string | undefined> {
    const { port } = server;
    const socket = connectTls({
      port,
      ca: made.cert,
      servername: 'localhost',
      key: made.key,
      cert,
    });
    const head = `POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: ${length}\r\n\r\n`;
    socket.write(head + 'x'.repeat(length));
    return (await text(socket).catch(() => '')).split('\r\n').at(-1);
  }

  test('fails if the client sends too many certificates, also of unknown authorities', async () => {
    await start({ requestCert: true, ca: made.cert });
    const length = 10 * HANDSHAKE_BYTES_MAX;
    expect(await post(length, made.cert)).toBe(`received ${length}`);
    expect(await post(length, made.cert.repeat(40))).toBe('');
    expect(await refused.promise).toBe("The client's certificate chain is too long.");
  });
});
