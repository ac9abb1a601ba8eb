/** Connects to etcd or to a Holdfast server. */

import type { Engine } from 'holdfast';
import type { OnRetry } from 'holdfast/engine';
import type { OptionNames } from 'holdfast/internal';
import { ETCD_OPTIONS, type EtcdOptions, parseEtcdUrl } from '../kv/etcd/config.ts';
import { openEtcdKv } from '../kv/etcd/open.ts';
import { etcdEngine } from './engine.ts';

export const URL_OPTIONS: OptionNames<EtcdOptions> = ETCD_OPTIONS;

export async function open(
  url: string,
  options: EtcdOptions = {},
  onRetry?: OnRetry,
): Promise<Engine> {
  const config = { ...parseEtcdUrl(url, options), onRetry };
  return etcdEngine(await openEtcdKv(config), config);
}
