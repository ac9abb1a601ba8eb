/** `holdfast/kubernetes`: elections and locks on Lease objects, with grants that all guards accept. */

import type { AcquireOptions, TryOptions } from '../../client/acquire.ts';
import type { LockClient, LockClientOptions } from '../../client/client.ts';
import type { Grant } from '../../client/grant.ts';
import type { LockNames, LockOptions } from '../../client/primitives/lock.ts';
import type {
  TryResult,
  TryWithLockOptions,
  WithLockOptions,
} from '../../client/primitives/lockable.ts';
import type { LockProvider } from '../../guard/grants/guard-options.ts';
import { HoldfastError } from '../../model/errors.ts';
import { type ClusterOptions, connectCluster } from './connect.ts';

export type { KubeConfigLike } from './api.ts';
export type { ClusterOptions };

/** @beta */
export interface KubernetesOptions
  extends ClusterOptions,
    Omit<LockClientOptions, 'namespace' | 'backend'> {}

/** @beta */
export interface KubernetesLockClient
  extends AsyncDisposable,
    LockProvider,
    Pick<LockClient, 'inspect'> {
  /** Runs `callback` while holding a lock. Waiters poll, and get the lock in no particular order. */
  withLock<T>(
    name: string,
    callback: Callback<T>,
    options?: WithLockOptions & LockOptions,
  ): Promise<T>;
  /** Like `withLock`, but skips the callback instead of waiting if the lock is taken. */
  tryWithLock<T>(
    name: string,
    callback: Callback<T>,
    options?: TryWithLockOptions & LockOptions,
  ): Promise<TryResult<T>>;
  /** Waits for a lock and returns its grant, which you must release. */
  acquire(name: string, options?: AcquireOptions & LockOptions): Promise<Grant>;
  /** Like `acquire`, but returns `undefined` instead of waiting if the lock is taken. */
  tryAcquire(name: string, options?: TryOptions & LockOptions): Promise<Grant | undefined>;
}

type Callback<T> = (grant: Grant) => T | Promise<T>;

/**
 * Connects to Kubernetes, and returns a client that keeps locks and elections in Lease objects.
 *
 * Throws `permission-denied` with a list of any missing permissions, `unauthenticated` if the
 * credentials are rejected, or `unavailable` if the API server can't be reached.
 * @beta
 */
export async function connectKubernetes(
  options: KubernetesOptions = {},
): Promise<KubernetesLockClient> {
  const client = await connectCluster(options);
  return {
    identity: client.identity,
    withLock: async (name, callback, options) => client.withLock(single(name), callback, options),
    tryWithLock: async (name, callback, options) =>
      client.tryWithLock(single(name), callback, options),
    acquire: async (name, options) => client.acquire(single(name), options),
    tryAcquire: async (name, options) => client.tryAcquire(single(name), options),
    inspect: client.inspect.bind(client),
    createLock: (names, options) => client.createLock(single(names), options),
    election: client.election.bind(client),
    close: client.close.bind(client),
    [Symbol.asyncDispose]: () => client.close(),
  };
}

function single<Names extends LockNames>(names: Names): Names {
  if (!Array.isArray(names)) return names;
  throw new HoldfastError('unsupported', 'Kubernetes Leases only support one lock name per call.');
}
