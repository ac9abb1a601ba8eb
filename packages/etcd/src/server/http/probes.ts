/**
 * Serves health checks and metrics on a separate port without TLS, because Kubernetes probes and
 * Prometheus scrapes don't have a client certificate.
 */
import { once } from 'node:events';
import type { Server, ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { HoldfastError } from 'holdfast';
import type { Scheduler } from '../../wire/net/limits/scheduler.ts';
import { scheduleHttp1Input } from '../../wire/net/server/http1-input.ts';

export interface ProbesOptions {
  readonly host?: string;
  readonly port: number;
}

export const PROBE_CONNECTIONS_MAX = 64;

/** Starts to listen, and returns the port. Errors: `unavailable`. */
export async function listenForProbes(
  server: Server,
  options: ProbesOptions,
  scheduler: Scheduler,
  onFault: (error: unknown) => void,
): Promise<number> {
  const { host = '127.0.0.1', port } = options;
  limitConnections(server);
  // Otherwise one client could block the event loop with a body of tiny chunks.
  server.on('connection', (socket) => scheduleHttp1Input(socket, scheduler, onFault));
  server.listen({ host, port });
  try {
    await once(server, 'listening');
  } catch (cause) {
    const { message } = cause as Error;
    throw new HoldfastError(
      'unavailable',
      `Can't listen for health checks and metrics on ${host}:${port}: ${message}`,
      { cause },
    );
  }
  return (server.address() as AddressInfo).port;
}

/**
 * Above the limit, closes the oldest connection of the address that has the most connections, so that idle clients
 * cannot block probes.
 */
function limitConnections(server: Server): void {
  const sockets = new Set<Socket>();
  server.on('connection', (socket: Socket) => {
    sockets.add(socket);
    socket.once('close', () => sockets.delete(socket));
    if (sockets.size <= PROBE_CONNECTIONS_MAX) return;
    const oldest = oldestOfBusiestAddress(sockets);
    sockets.delete(oldest);
    oldest.destroy();
  });
  // A probe sends one request on each connection.
  for (const event of ['request', 'checkExpectation']) {
    server.prependListener(event, (_request: unknown, response: ServerResponse) => {
      response.setHeader('connection', 'close');
    });
  }
}

function oldestOfBusiestAddress(sockets: ReadonlySet<Socket>): Socket {
  const byAddress = new Map<string | undefined, Socket[]>();
  for (const socket of sockets) {
    const own = byAddress.get(socket.remoteAddress) ?? [];
    own.push(socket);
    byAddress.set(socket.remoteAddress, own);
  }
  return [...byAddress.values()].reduce((most, own) => (own.length > most.length ? own : most))[0]!;
}
