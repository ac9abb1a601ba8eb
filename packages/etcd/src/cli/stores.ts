/**
 * Lets commands such as `holdfast store backup`, `store copy`, and `doctor` work with a server's
 * store. Each function is documented in the library's `cli/etcd-package.ts`.
 */

import { type Backend, HoldfastError } from 'holdfast';
import { systemClock } from 'holdfast/backend';
import { httpsGet, isDirectory, pathOf } from 'holdfast/internal';
import { etcdBackend } from '../backend/backend.ts';
import type { Kv } from '../kv/contract.ts';
import { parseEtcdUrl } from '../kv/etcd/config.ts';
import { open as openKv } from '../kv/etcd/open.ts';

/** How long commands for operators wait for the answer of a server. */
export const SERVER_MS_MAX = 120_000;

const RESPONSE_MS_MAX = 3_000;

/** Waits long for a busy server, because an operator would only try again. */
function openServerKv(url: string, create = false): Promise<Kv> {
  return openKv(url, isDirectory(url) ? ({ create } as never) : { callTimeout: SERVER_MS_MAX });
}

export async function openAsBackend(
  url: string,
  { create }: { readonly create: boolean },
): Promise<Backend> {
  return etcdBackend(await openServerKv(url, create));
}

export async function openToCopy(url: string): Promise<Backend> {
  const kv = await openServerKv(url);
  try {
    await kv.checkCopy?.();
    return etcdBackend(kv);
  } catch (error) {
    await kv.close();
    throw error;
  }
}

export async function readHealth(url: string) {
  await using kv = await openKv(url);
  const { alarms, version, sizeInUseBytes, quotaBytes = Infinity } = await kv.status();
  return {
    version,
    isCorrupt: alarms.includes('corrupt'),
    isAlmostFull: alarms.includes('no-space') || sizeInUseBytes > 0.9 * quotaBytes,
  };
}

/** Servers of the etcd protocol send the time with each HTTP answer. Returns `undefined` if this one does not. */
export async function readClock(url: string) {
  const { endpoints, tls } = parseEtcdUrl(url);
  const { host, port, path } = endpoints[0]!;
  if (path !== undefined) return undefined;
  const address = `${tls ? 'https' : 'http'}://${host.includes(':') ? `[${host}]` : host}:${port}`;
  const beforeMs = systemClock.wall();
  try {
    const signal = AbortSignal.timeout(RESPONSE_MS_MAX);
    const page = `${address}/version`;
    const { headers } = await (tls ? httpsGet(page, tls, signal) : fetch(page, { signal }));
    const serverMs = Date.parse(headers.get('date') ?? '');
    if (Number.isNaN(serverMs)) return undefined;
    return { beforeMs, serverMs, afterMs: systemClock.wall(), precisionMs: 1_000 };
  } catch {
    return undefined;
  }
}
