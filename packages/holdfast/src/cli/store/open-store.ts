/** Opens stores for maintenance commands. */
import type { Backend } from '../../backend/contract.ts';
import { openBackend } from '../../backend/open.ts';
import { isDirectory, isEtcd } from '../stores.ts';

/** Maintenance calls get a long timeout, because after a failure the operator would just retry. */
const ETCD_CALL_TIMEOUT = '2m';

interface OpenOptions {
  /** By default, a missing directory is an error, because the path may be a typo. */
  readonly create?: boolean;
}

export async function openStore(
  url: string,
  { create = false }: OpenOptions = {},
): Promise<Backend> {
  if (isEtcd(url)) return await openBackend(url, { callTimeout: ETCD_CALL_TIMEOUT });
  return await openBackend(url, isDirectory(url) ? { create } : {});
}

/** Redis can lose its backend ID along with its data, so every client has to supply the ID. */
export function adviseBackendId(name: string): string {
  return `From now on, add ?backendId=${encodeURIComponent(name)} to the Redis URL.`;
}
