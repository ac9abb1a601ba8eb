/**
 * Lets commands such as `holdfast store backup`, `store copy`, and `doctor` work with a server's
 * store. Each function is documented in the library's `cli/etcd-package.ts`.
 */

import { type Backend, HoldfastError } from 'holdfast';
import { systemClock } from 'holdfast/backend';
import { httpsGet, isDirectory, pathOf } from 'holdfast/internal';
import { etcdBackend } from '../backend/backend.ts';
import type { Kv } from '../kv/contract.ts';
import { type CopyOptions, copy } from '../kv/copy.ts';
import { parseEtcdUrl } from '../kv/etcd/config.ts';
import { EtcdKv } from '../kv/etcd/kv.ts';
import { openFileKv } from '../kv/file/kv.ts';
import { openKv } from '../kv/open.ts';

export { SERVER_FORMAT } from '../kv/file/format.ts';

/** How long commands for operators wait for the answer of a server. */
export const SERVER_MS_MAX = 120_000;

const RESPONSE_MS_MAX = 3_000;

/** Waits long for a busy server, because an operator would only try again. */
function openServerKv(url: string, create = false): Promise<Kv> {
  return openKv(url, isDirectory(url) ? { create } : { callTimeout: SERVER_MS_MAX });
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

export async function copyKeys(from: string, to: string, options: CopyOptions) {
  await using source = await openServerKv(from);
  await using target = await openServerKv(to, true);
  const { keys, leases } = await copy(source, target, options);
  return { keys, leases };
}

export async function* backUp(url: string): AsyncGenerator<Uint8Array> {
  if (isDirectory(url)) {
    await using kv = await openFileKv(pathOf(url), { create: false }).catch(adviseUrl);
    yield* kv.operator.backup();
  } else {
    await using kv = await EtcdKv.open(parseEtcdUrl(url));
    yield* kv.snapshot();
  }
}

function adviseUrl(error: unknown): never {
  if (!HoldfastError.is(error, 'store-in-use')) throw error;
  const text = `${error.message} To back up a running server, pass its etcd:// URL as --from instead.`;
  throw new HoldfastError('store-in-use', text, error.details);
}

export async function rotateSigningKeys(url: string, options: { readonly discard: boolean }) {
  await using kv = await openServerKv(url);
  if (!kv.tokenSigner)
    throw new HoldfastError(
      'unsupported',
      `${url} doesn't have signing keys. Use a Holdfast server's URL instead.`,
    );
  return await kv.tokenSigner.rotate(options);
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
