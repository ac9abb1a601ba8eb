/** Opens the lock backend for an etcd URL. */

import type { Backend, EtcdOptions } from 'holdfast';
import type { OnRetry } from 'holdfast/backend';
import { parseEtcdUrl } from '../client/config.ts';
import { EtcdKv } from '../client/kv.ts';
import { etcdBackend } from './backend.ts';

export async function open(
  url: string,
  options: EtcdOptions = {},
  onRetry?: OnRetry,
): Promise<Backend> {
  return etcdBackend(await EtcdKv.open({ ...parseEtcdUrl(url, options), onRetry }), options);
}
