/** Starts HTTP servers for tests and experiments on a free port. */
import { once } from 'node:events';
import type { Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { Context } from '../../scripts/experiment.ts';

/**
 * Starts the server and returns its URL. Adds a function to `closing` that closes the server and
 * its connections.
 */
export async function listening(
  server: Server,
  closing: (() => unknown)[],
  host = '127.0.0.1',
): Promise<string> {
  if (!server.listening) {
    server.listen(0, host);
    await once(server, 'listening');
  }
  closing.push(
    () =>
      new Promise((resolve) => {
        server.close(resolve);
        server.closeAllConnections();
      }),
  );
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Starts the server and returns its URL. The server is closed when the proof finishes. */
export async function listen({ cleanup }: Context, server: Server): Promise<string> {
  const closing: (() => unknown)[] = [];
  const url = await listening(server, closing);
  for (const close of closing) cleanup(close);
  return url;
}
