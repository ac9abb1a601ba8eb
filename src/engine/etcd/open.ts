/** Connects to etcd or to a Holdfast server. */
import {
  ETCD_OPTIONS,
  type EtcdConfig,
  type EtcdOptions,
  parseEtcdUrl,
} from '../../kv/etcd/config.ts';
import { openEtcdKv } from '../../kv/etcd/open.ts';
import type { OptionNames } from '../../model/options.ts';
import type { Engine, OnRetry } from '../contract.ts';
import { etcdEngine } from './engine.ts';

export const URL_OPTIONS: OptionNames<EtcdOptions> = ETCD_OPTIONS;

export function open(url: string, options: EtcdOptions = {}, onRetry?: OnRetry): Promise<Engine> {
  return openEtcdEngine({ ...parseEtcdUrl(url, options), onRetry });
}

export async function openEtcdEngine(config: EtcdConfig): Promise<Engine> {
  return etcdEngine(await openEtcdKv(config), config);
}
