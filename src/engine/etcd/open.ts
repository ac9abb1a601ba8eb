import { checkOptions, type OptionNames } from '../../model/options.ts';
import type { Engine, OnRetry } from '../contract.ts';
import { ETCD_OPTIONS, type EtcdConfig, type EtcdOptions, parseEtcdUrl } from './config.ts';
import { EtcdEngine } from './engine.ts';

export const URL_OPTIONS: OptionNames<EtcdOptions> = ETCD_OPTIONS;

export function open(url: string, options: EtcdOptions = {}, onRetry?: OnRetry): Promise<Engine> {
  return openEtcdEngine({ ...parseEtcdUrl(url, options), onRetry });
}

export async function openEtcdEngine(config: EtcdConfig): Promise<Engine> {
  const own = {
    endpoints: true,
    connectTimeout: true,
    keyBytesMax: 'number',
    renewalTimeout: true,
    onRetry: 'function',
  } as const;
  checkOptions(config, { ...ETCD_OPTIONS, ...own });
  return EtcdEngine.open(config);
}
