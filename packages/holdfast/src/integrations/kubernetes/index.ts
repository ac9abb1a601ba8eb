/** `holdfast/kubernetes`: elections and locks on Lease objects, with grants that all guards accept. */
import type { Client, ClientOptions } from '../../client/client.ts';
import type { Lock, LockOptions } from '../../client/recipes/lock.ts';
import { type ClusterOptions, connectCluster } from './connect.ts';

export type { KubeConfigLike } from './api.ts';
export type { ClusterOptions };

/** @beta */
export interface KubernetesOptions
  extends ClusterOptions,
    Omit<ClientOptions, 'namespace' | 'engine'> {}

/** @beta */
export interface KubernetesClient
  extends AsyncDisposable,
    Pick<Client, 'election' | 'identity' | 'close'> {
  /** Waiters poll, and get the lock in no particular order. */
  lock(name: string, options?: LockOptions): Omit<Lock, 'cooldown' | 'forceRelease'>;
}

/** Errors: `permission-denied` with the missing rights, `unauthenticated`, `unavailable`. @beta */
export async function connectKubernetes(
  options: KubernetesOptions = {},
): Promise<KubernetesClient> {
  const client = await connectCluster(options);
  return {
    identity: client.identity,
    lock: client.lock.bind(client),
    election: client.election.bind(client),
    close: client.close.bind(client),
    [Symbol.asyncDispose]: () => client.close(),
  };
}
