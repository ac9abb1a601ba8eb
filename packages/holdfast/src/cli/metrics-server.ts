/** Serves /metrics for long-running commands. */

import { createServer, type Server } from 'node:http';
import type { Registry } from 'prom-client';
import type { LockClient } from '../client/client.ts';
import type { HoldfastMetrics } from '../integrations/metrics.ts';
import { importPeer } from '../peer.ts';

/**
 * Metrics need their own port, because every path on a guard's proxy belongs to the upstream
 * service.
 */
export function metricsServer(registry: Registry): Server {
  return createServer(async (request, response) => {
    const found = request.url === '/metrics';
    response.writeHead(found ? 200 : 404, { 'content-type': registry.contentType });
    response.end(found ? await registry.metrics() : 'see /metrics\n');
  });
}

interface Metrics {
  readonly hooks: HoldfastMetrics;
  readonly page: Server;
  /** Adds what `findingMetrics` reports about this client's namespace, such as late schedules. */
  addFindings(locks: LockClient): void;
}

/**
 * Creates the hooks that collect metrics and the server that exposes them. Throws `unsupported` if
 * prom-client isn't installed.
 */
export async function openMetrics(): Promise<Metrics> {
  const { Registry } = await importPeer<typeof import('prom-client')>('prom-client', '--metrics');
  const { findingMetrics, holdfastMetrics } = await import('../integrations/metrics.ts');
  const registry = new Registry();
  return {
    hooks: holdfastMetrics(registry),
    page: metricsServer(registry),
    addFindings: (locks) => findingMetrics(registry, locks),
  };
}
