/**
 * A TCP proxy that simulates a network partition. While it's cut, connections stay open but no data
 * gets through.
 */
import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import type { Context } from '../../../scripts/experiment.ts';

export interface CuttableProxy {
  readonly port: number;
  cut(): void;
  heal(): void;
  /** Closes all connections, and discards the data that was held back. */
  reset(): void;
}

export async function startCuttableProxy(
  context: Context,
  targetPort: number,
): Promise<CuttableProxy> {
  const sockets = new Set<Socket>();
  let connected = true;
  const forward = (socket: Socket, other: Socket): void => {
    sockets.add(socket);
    socket.on('error', () => {});
    socket.on('data', (chunk) => other.write(chunk));
    socket.once('close', () => {
      sockets.delete(socket);
      other.destroy();
    });
    if (!connected) socket.pause();
  };
  const server = createServer((near) => {
    const far = createConnection(targetPort, '127.0.0.1');
    forward(near, far);
    forward(far, near);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  context.cleanup(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return {
    port: (server.address() as AddressInfo).port,
    cut: () => {
      connected = false;
      for (const socket of sockets) socket.pause();
    },
    heal: () => {
      connected = true;
      for (const socket of sockets) socket.resume();
    },
    reset: () => {
      for (const socket of sockets) socket.destroy();
    },
  };
}
