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
  /** Keeps delivering requests, but holds back their responses. */
  cutResponses(): void;
  /** Starts holding back responses as soon as a client sends this text. */
  cutResponsesAfter(text: string): void;
  readonly areResponsesCut: boolean;
  heal(): void;
  /** Closes all connections, and discards the data that was held back. */
  reset(): void;
}

export async function startCuttableProxy(
  context: Context,
  targetPort: number,
): Promise<CuttableProxy> {
  const sockets = new Set<Socket>();
  const upstreams = new Set<Socket>();
  let connected = true;
  let trigger: string | undefined;
  const cutResponses = (): void => {
    for (const socket of upstreams) socket.pause();
  };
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
    near.on('data', (chunk) => {
      if (trigger && chunk.includes(trigger)) cutResponses();
    });
    forward(near, far);
    forward(far, near);
    upstreams.add(far);
    far.once('close', () => upstreams.delete(far));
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
    cutResponses,
    cutResponsesAfter: (text) => {
      trigger = text;
    },
    get areResponsesCut() {
      return [...upstreams].some((socket) => socket.isPaused());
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
