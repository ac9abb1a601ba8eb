/** Reads etcd's version, alarms, and clock for `holdfast doctor`. */
import { systemClock } from 'holdfast/backend';
import { type EtcdHealth, httpsGet } from 'holdfast/internal';
import { Channel } from './channel.ts';
import { authorityOf, type EtcdConfig, parseEtcdUrl } from './config.ts';
import { readAlarms, readVersion } from './member-status.ts';
import { versionWarning } from './versions.ts';

const RESPONSE_MS_MAX = 3_000;

export async function readHealth(url: string): Promise<EtcdHealth> {
  const config = parseEtcdUrl(url);
  const channel = new Channel(config, systemClock);
  try {
    const page = await readVersionPage(config);
    const version = (await readVersion(channel)) ?? page?.version;
    return {
      version,
      versionWarning: version && versionWarning(version),
      ...(await readAlarms(channel)),
      clock: page?.clock,
    };
  } finally {
    channel.close();
  }
}

/**
 * Requests etcd's `/version` page over HTTP. Its `Date` header shows etcd's clock, which gRPC doesn't
 * report. It also has the version, which some releases only report to root over gRPC.
 */
async function readVersionPage({
  endpoints,
  tls,
}: EtcdConfig): Promise<Pick<EtcdHealth, 'version' | 'clock'> | undefined> {
  const endpoint = endpoints[0]!;
  if (endpoint.path !== undefined) return undefined;
  const address = `${tls ? 'https' : 'http'}://${authorityOf(endpoint)}`;
  const beforeMs = systemClock.wall();
  try {
    const signal = AbortSignal.timeout(RESPONSE_MS_MAX);
    const page = `${address}/version`;
    const response = await (tls ? httpsGet(page, tls, signal) : fetch(page, { signal }));
    const serverMs = Date.parse(response.headers.get('date') ?? '');
    const clock = { beforeMs, serverMs, afterMs: systemClock.wall(), precisionMs: 1_000 };
    const { etcdserver } = (await response.json()) as { etcdserver?: string };
    return { version: etcdserver, clock: Number.isNaN(serverMs) ? undefined : clock };
  } catch {
    return undefined;
  }
}
