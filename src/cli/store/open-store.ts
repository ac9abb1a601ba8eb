/** Opens stores for operators. Unlike programs, these may also name the directory of a server that is not running. */
import type { Engine } from '../../engine/contract.ts';
import { openEngine } from '../../engine/open.ts';
import type { Kv } from '../../kv/contract.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { readFormatName } from '../../storage/file/checkpoint/format.ts';
import { isDirectory, SERVER_MS_MAX } from '../stores.ts';

interface OpenOptions {
  /** By default a missing directory is an error, because its path may be mistyped. */
  readonly create?: boolean;
}

/** Whether the store has etcd's keys and leases. */
export function isServerStore(url: string): boolean {
  return isDirectory(url) ? readFormatName(pathOf(url)) === 'server' : /^etcd/i.test(url);
}

export async function openStore(
  url: string,
  { create = false }: OpenOptions = {},
): Promise<Engine> {
  if (isServerStore(url)) return await toEngine(await openServerStore(url));
  return await openEngine(url, isDirectory(url) ? { create } : {});
}

/** Waits long for a busy server, because an operator would only try again. */
export async function openServerStore(
  url: string,
  { create = false }: OpenOptions = {},
): Promise<Kv> {
  const { openKv } = await import('../../kv/open.ts');
  return await openKv(url, isDirectory(url) ? { create } : { callTimeout: SERVER_MS_MAX });
}

export async function toEngine(kv: Kv): Promise<Engine> {
  return (await import('../../engine/etcd/engine.ts')).etcdEngine(kv);
}

/** Redis can lose its name with its data, so each of its clients must know the name. */
export function adviseAuthority(name: string): string {
  return `From now on, use its URL with ?authority=${encodeURIComponent(name)}`;
}
