/** Helpers for listening on 127.0.0.1. The demo has no login, so it never listens anywhere else. */
import { once } from 'node:events';
import { type AddressInfo, createServer, type Server } from 'node:net';

/** Resolves with the port, which the system picks if you pass 0. */
export async function listen(server: Server, port: number): Promise<number> {
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return (server.address() as AddressInfo).port;
}

export async function findFreePort(): Promise<number> {
  const server = createServer();
  const port = await listen(server, 0);
  await once(server.close(), 'close');
  return port;
}
