/** All services of a server: the handler of each method, by gRPC path. */
import { METHODS } from '../../wire/messages/methods.ts';
import type { Backend } from '../backend.ts';
import { authService } from './auth.ts';
import { authorityService } from './authority.ts';
import { clusterService } from './cluster.ts';
import { healthService, type Readiness } from './health.ts';
import { kvService } from './kv.ts';
import { leaseService } from './lease.ts';
import { lockAndElectionServices } from './lock-election.ts';
import { maintenanceService } from './maintenance.ts';
import type { Handler } from './service.ts';
import { watchService } from './watch.ts';

export function services(backend: Backend, readiness: Readiness): ReadonlyMap<string, Handler> {
  const handlers = [
    ...kvService(backend),
    ...watchService(backend),
    ...leaseService(backend),
    ...clusterService(backend),
    ...maintenanceService(backend),
    ...authService(backend),
    ...lockAndElectionServices(backend),
    ...healthService(readiness, backend.shutdown),
    ...authorityService(backend),
  ].map((handler) => backend.adminLog.logged(handler));
  const table = new Map(handlers.map((handler) => [handler.method.path, handler]));
  for (const { path } of METHODS) {
    if (!table.has(path)) throw new Error(`no service implements ${path}`);
  }
  return table;
}
