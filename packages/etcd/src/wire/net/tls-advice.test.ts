import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { expect, test } from 'vitest';
import { connect } from './client/client.ts';

test('a server that closes a connection without TLS may require it', async () => {
  const server = createServer((socket) => socket.end());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  await expect(connect({ port })).rejects.toThrow('check whether it requires TLS (`etcds://`)');
  server.close();
});

test('a server that resets the connection in the TLS handshake may not use TLS', async () => {
  const server = createServer((socket) => {
    socket.once('data', () => socket.resetAndDestroy());
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  await expect(connect({ port, tls: {} })).rejects.toThrow('check that the server uses TLS');
  server.close();
});
