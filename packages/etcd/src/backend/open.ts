/** Connects to etcd or to a Holdfast server. */

import type { Backend } from 'holdfast';
import type { OnRetry } from 'holdfast/backend';
import type { OptionNames } from 'holdfast/internal';
import { ETCD_OPTIONS, type EtcdOptions, parseEtcdUrl } from '../kv/etcd/config.ts';
import { openEtcdKv } from '../kv/etcd/open.ts';
import { etcdBackend } from './backend.ts';

export const URL_OPTIONS: OptionNames<EtcdOptions> = ETCD_OPTIONS;

export async function open(
  url: string,
  options: EtcdOptions = {},
  onRetry?: OnRetry,
): Promise<Backend> {
  const config = { ...parseEtcdUrl(url, options), onRetry };
  return etcdBackend(await openEtcdKv(config), config);
}
