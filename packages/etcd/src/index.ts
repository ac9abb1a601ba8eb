/**
 * The public API of `@holdfast/etcd`. `connect('etcd://…')` finds this package by itself. Import it where a bundler must
 * include it: `connect(await openEtcd('etcd://…'))`.
 */
import type { Engine, EtcdOptions } from 'holdfast';
import { checkOptions } from 'holdfast/internal';
import { open, URL_OPTIONS } from './engine/open.ts';

/** Connects to etcd or to a Holdfast server. Close the engine after its clients. Errors: `invalid-argument`, `unavailable`. */
export async function openEtcd(url: string, options: EtcdOptions = {}): Promise<Engine> {
  checkOptions<EtcdOptions>(options, URL_OPTIONS);
  return await open(url, options);
}
