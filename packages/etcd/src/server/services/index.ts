/** Maps each gRPC path to its handler, across all of the server's services. */
import { METHODS } from '../../wire/messages/methods.ts';
import type { Backend } from '../backend.ts';
import { authService } from './auth.ts';
import { clusterService } from './cluster.ts';
import { extensionsService } from './extensions.ts';
import { failClosed } from './fail-closed.ts';
import { healthService } from './health.ts';
import { kvService } from './kv.ts';
import { leaseService } from './lease.ts';
import { lockAndElectionServices } from './lock-election.ts';
import { maintenanceService } from './maintenance.ts';
import type { Handler } from './service.ts';
import { watchService } from './watch.ts';

export function services(backend: Backend): ReadonlyMap<string, Handler> {
  const handlers = [
    ...kvService(backend),
    ...watchService(backend),
    ...leaseService(backend),
    ...clusterService(backend),
    ...maintenanceService(backend),
    ...authService(backend),
    ...lockAndElectionServices(backend),
    ...extensionsService(backend),
  ]
    .map((handler) => backend.adminLog.logged(handler))
    .map((handler) => failClosed(handler, backend))
    .concat(healthService(backend.availability));
  const table = new Map(handlers.map((handler) => [handler.method.path, handler]));
  for (const { path } of METHODS) {
    if (!table.has(path)) throw new Error(`no service implements ${path}`);
  }
  return table;
}
