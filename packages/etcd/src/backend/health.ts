/** Reads etcd's version, alarms, and clock for `holdfast doctor`. */
import { systemClock } from 'holdfast/backend';
import { type EtcdHealth, httpsGet } from 'holdfast/internal';
import { type EtcdConfig, parseEtcdUrl } from '../kv/etcd/config.ts';
import { openEtcdKv } from '../kv/etcd/open.ts';

const RESPONSE_MS_MAX = 3_000;

export async function readHealth(url: string): Promise<EtcdHealth> {
  const config = parseEtcdUrl(url);
  await using kv = await openEtcdKv(config);
  const { alarms, version } = await kv.status();
  return {
    version,
    isCorrupt: alarms.includes('corrupt'),
    isFull: alarms.includes('no-space'),
    clock: await readClock(config),
  };
}

/** etcd's gRPC API doesn't report the time, so we read it from the `Date` header of an HTTP response. */
async function readClock({ endpoints, tls }: EtcdConfig): Promise<EtcdHealth['clock']> {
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
