/**
 * The table of all gRPC methods. Servers and clients use it to look up methods, and the access
 * control tests iterate over it so that they cover every method.
 *
 *   METHODS                         all methods, in the order of the .proto files
 *   METHOD_BY_JSON_PATH.get(path)   by JSON gateway path, such as `/v3/kv/range`
 *   KVService.Range …               one method with its exact types
 */
import type { Method } from './descriptor.ts';
import { ElectionService } from './gen/election.ts';
import { ExtensionsService } from './gen/extensions.ts';
import { HealthService } from './gen/health.ts';
import { LockService } from './gen/lock.ts';
import {
  AuthService,
  ClusterService,
  KVService,
  LeaseService,
  MaintenanceService,
  WatchService,
} from './gen/rpc.ts';

export {
  AuthService,
  ClusterService,
  ElectionService,
  ExtensionsService,
  HealthService,
  KVService,
  LeaseService,
  LockService,
  MaintenanceService,
  WatchService,
};

export const METHODS: readonly Method[] = [
  KVService,
  WatchService,
  LeaseService,
  ClusterService,
  MaintenanceService,
  AuthService,
  LockService,
  ElectionService,
  HealthService,
  ExtensionsService,
].flatMap((service) => Object.values(service) as Method[]);

export const METHOD_BY_JSON_PATH: ReadonlyMap<string, Method> = new Map(
  METHODS.flatMap((method) => method.json.map((path) => [path, method] as const)),
);
