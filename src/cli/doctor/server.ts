/** Checks a server of the etcd protocol. */
import { httpsGet } from '../../base/node/https-get.ts';
import { systemClock } from '../../base/node/system.ts';
import { parseEtcdUrl } from '../../kv/etcd/config.ts';
import { openKv } from '../../kv/open.ts';
import { type ClockReading, checkClock } from './clock.ts';
import { type Finding, fault, ok, warning } from './finding.ts';

const ANSWER_MS_MAX = 3_000;

export async function checkServer(url: string): Promise<Finding[]> {
  await using kv = await openKv(url);
  const {
    alarms,
    version,
    sizeInUseBytes,
    quotaBytes = Number.POSITIVE_INFINITY,
  } = await kv.status();
  const findings = [
    ok('version', `the server speaks etcd ${version}`),
    checkClock(await readServerClock(url, systemClock.wall)),
  ];
  if (alarms.includes('corrupt')) {
    const advice = 'stop the programs that use it, and restore a backup: holdfast restore';
    findings.push(fault('store', 'records of the store are damaged', advice));
  }
  if (alarms.includes('no-space') || sizeInUseBytes > 0.9 * quotaBytes) {
    const advice = 'delete keys that are no longer needed, or raise the quota';
    findings.push(warning('store', 'the store is almost full', advice));
  }
  return findings;
}

/** Servers of the etcd protocol send the time with each HTTP answer. Returns `undefined` if this one does not. */
export async function readServerClock(
  url: string,
  wall: () => number,
): Promise<ClockReading | undefined> {
  const { endpoints, tls } = parseEtcdUrl(url);
  const { host, port, path } = endpoints[0]!;
  if (path !== undefined) return undefined;
  const address = `${tls ? 'https' : 'http'}://${host.includes(':') ? `[${host}]` : host}:${port}`;
  const beforeMs = wall();
  try {
    const signal = AbortSignal.timeout(ANSWER_MS_MAX);
    const page = `${address}/version`;
    const { headers } = await (tls ? httpsGet(page, tls, signal) : fetch(page, { signal }));
    const serverMs = Date.parse(headers.get('date') ?? '');
    if (Number.isNaN(serverMs)) return undefined;
    return { beforeMs, serverMs, afterMs: wall(), precisionMs: 1_000 };
  } catch {
    return undefined;
  }
}
