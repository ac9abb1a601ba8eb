/** Opens a key-value store from a URL. Used by the server and its tools. */

import { invalidArgument } from 'holdfast/backend';
import { checkOptions, pathOf, withoutCredentials } from 'holdfast/internal';
import type { Kv, OnRetry } from './contract.ts';
import { EMBEDDED_OPTIONS } from './embedded-options.ts';
import { type EtcdOptions, parseEtcdUrl } from './etcd/config.ts';
import { openEtcdKv } from './etcd/open.ts';
import { type FileOptions, openFileKv } from './file/kv.ts';
import { openMemoryKv } from './memory/kv.ts';

export type KvOptions = FileOptions & EtcdOptions;

const LOCAL_OPTIONS = { ...EMBEDDED_OPTIONS, tracer: true, signal: true } as const;

/** Opens `memory:`, the directory of a server, or `etcd://…`. Errors: `store-in-use` if the server is running. */
export async function openKv(url: string, options: KvOptions = {}, onRetry?: OnRetry): Promise<Kv> {
  // A single letter is a Windows drive.
  switch (/^([a-z][a-z0-9+.-]+):/i.exec(url)?.[1]?.toLowerCase() ?? 'file') {
    case 'memory':
      checkOptions<object>(options, LOCAL_OPTIONS);
      return await openMemoryKv(options);
    case 'file':
      checkOptions<object>(options, { ...LOCAL_OPTIONS, create: 'boolean', allowFuse: 'boolean' });
      return await openFileKv(pathOf(url), options);
    case 'etcd':
    case 'etcds':
    case 'etcd+unix':
      return await openEtcdKv({ ...parseEtcdUrl(url, options), onRetry });
    default:
      throw invalidArgument(
        `A server can't store its data in ${JSON.stringify(withoutCredentials(url))}. Use a directory, "memory:", or an etcd:// URL.`,
      );
  }
}
