import { checkOptions } from 'holdfast/internal';
import type { Kv, OnRetry } from '../contract.ts';
import { ETCD_OPTIONS, type EtcdConfig, type EtcdOptions, parseEtcdUrl } from './config.ts';
import { EtcdKv } from './kv.ts';

export function open(url: string, options: EtcdOptions = {}, onRetry?: OnRetry): Promise<Kv> {
  return openEtcdKv({ ...parseEtcdUrl(url, options), onRetry });
}

export async function openEtcdKv(config: EtcdConfig): Promise<Kv> {
  const own = {
    endpoints: true,
    connectTimeout: true,
    keyBytesMax: 'number',
    onRetry: 'function',
  } as const;
  checkOptions(config, { ...ETCD_OPTIONS, ...own });
  return EtcdKv.open(config);
}
