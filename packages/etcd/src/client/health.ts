/** Reads etcd's version, alarms, and clock for `holdfast doctor`. */
import { systemClock } from 'holdfast/backend';
import { type EtcdHealth, httpsGet } from 'holdfast/internal';
import { Channel } from './channel.ts';
import { authorityOf, type EtcdConfig, parseEtcdUrl } from './config.ts';
import { readAlarms, readVersion } from './member-status.ts';

const RESPONSE_MS_MAX = 3_000;

export async function readHealth(url: string): Promise<EtcdHealth> {
  const config = parseEtcdUrl(url);
  const channel = new Channel(config, systemClock);
  try {
    const version = (await readVersion(channel)) ?? 'unknown';
    return { version, ...(await readAlarms(channel)), clock: await readClock(config) };
  } finally {
    channel.close();
  }
}

/**
 * Reads etcd's clock from the `Date` header of an HTTP response, because gRPC doesn't report it.
 */
async function readClock({ endpoints, tls }: EtcdConfig): Promise<EtcdHealth['clock']> {
  const endpoint = endpoints[0]!;
  if (endpoint.path !== undefined) return undefined;
  const address = `${tls ? 'https' : 'http'}://${authorityOf(endpoint)}`;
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
