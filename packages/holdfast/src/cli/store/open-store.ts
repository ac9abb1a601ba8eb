/**
 * Opens stores for maintenance commands. Unlike applications, these can also open a stopped
 * server's data directory.
 */

import type { Backend } from '../../backend/contract.ts';
import { openBackend } from '../../backend/open.ts';
import { pathOf } from '../../storage/directory-url.ts';
import { readFormatName } from '../../storage/file/checkpoint/format.ts';
import { loadServerStores } from '../etcd-package.ts';
import { isDirectory } from '../stores.ts';

interface OpenOptions {
  /** By default, a missing directory is an error, because the path may be a typo. */
  readonly create?: boolean;
}

/** Whether the store has etcd's keys and leases. */
export function isServerStore(url: string): boolean {
  return isDirectory(url) ? readFormatName(pathOf(url)) === 'server' : /^etcd/i.test(url);
}

export async function openStore(
  url: string,
  { create = false }: OpenOptions = {},
): Promise<Backend> {
  if (isServerStore(url))
    return await (await loadServerStores()).openAsBackend(url, { create: false });
  return await openBackend(url, isDirectory(url) ? { create } : {});
}

/** Redis can lose its backend ID along with its data, so every client has to supply the ID. */
export function adviseBackendId(name: string): string {
  return `From now on, add ?backendId=${encodeURIComponent(name)} to the Redis URL.`;
}
