/** The page /metrics of commands that run until they are stopped. */

import { once } from 'node:events';
import { createServer, type Server as HttpServer } from 'node:http';
import type { Server } from 'node:net';
import type { Registry } from 'prom-client';
import type { Client } from '../client/client.ts';
import type { HoldfastMetrics } from '../integrations/metrics.ts';
import { HoldfastError } from '../model/errors.ts';
import { importPeer } from '../peer.ts';
import { hostAndPort } from './address.ts';

/** Starts the server, and returns its address. Errors: `unavailable`. */
export async function listenAt(
  server: Server,
  where = '127.0.0.1:0',
  option = 'listen',
): Promise<string> {
  const { host = '127.0.0.1', port } = hostAndPort(option, where);
  server.listen(port, host);
  await once(server, 'listening').catch((cause: Error) => {
    throw new HoldfastError('unavailable', `cannot listen on ${where}: ${cause.message}`, {
      cause,
    });
  });
  const shown = host.includes(':') ? `[${host}]` : host;
  return `${shown}:${(server.address() as { port: number }).port}`;
}

/** Metrics need their own port, because all paths of a guard's proxy belong to the guarded service. */
export function metricsServer(registry: Registry): HttpServer {
  return createServer(async (request, response) => {
    const found = request.url === '/metrics';
    response.writeHead(found ? 200 : 404, { 'content-type': registry.contentType });
    response.end(found ? await registry.metrics() : 'see /metrics\n');
  });
}

interface Metrics {
  readonly hooks: HoldfastMetrics;
  readonly page: HttpServer;
  /** Adds what `findingMetrics` reports about this client's namespace, such as late schedules. */
  addFindings(hf: Client): void;
}

/** The hooks that count, and the server that shows their counts. Errors: `unsupported` without prom-client. */
export async function openMetrics(): Promise<Metrics> {
  const { Registry } = await importPeer<typeof import('prom-client')>('prom-client', '--metrics');
  const { findingMetrics, holdfastMetrics } = await import('../integrations/metrics.ts');
  const registry = new Registry();
  return {
    hooks: holdfastMetrics(registry),
    page: metricsServer(registry),
    addFindings: (hf) => findingMetrics(registry, hf),
  };
}
