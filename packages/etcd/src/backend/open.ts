/** Opens the lock backend for an etcd URL. */

import type { Backend, EtcdOptions } from 'holdfast';
import type { OnRetry } from 'holdfast/backend';
import { parseEtcdUrl } from '../client/config.ts';
import { EtcdKv } from '../client/kv.ts';
import { etcdBackend } from './backend.ts';

/**
 * Connects to an etcd cluster, and returns a backend that you can pass to `connect`. You only need
 * this function in a bundle, because `connect` also accepts an etcd URL. Close the backend after
 * you close the clients that use it.
 *
 * @example const locks = await connect(await open('etcd://10.0.0.1,10.0.0.2,10.0.0.3'));
 */
export function open(url: string, options?: EtcdOptions): Promise<Backend>;
/** `connect` passes `onRetry`, so that it can log failed attempts. @internal */
export function open(url: string, options: EtcdOptions, onRetry?: OnRetry): Promise<Backend>;
export async function open(
  url: string,
  options: EtcdOptions = {},
  onRetry?: OnRetry,
): Promise<Backend> {
  return etcdBackend(await EtcdKv.open({ ...parseEtcdUrl(url, options), onRetry }), options);
}
