/** Checks the clock of this machine. Locks do not need it, but schedules and restores do. */
import { httpsGet } from '../../base/node/https-get.ts';
import { parseEtcdUrl } from '../../kv/etcd/config.ts';
import { type Finding, ok, warning } from './finding.ts';

const CHECK = 'clock';
const DIFFERENCE_MS_MAX = 2_000;
const ANSWER_MS_MAX = 3_000;

/** `serverMs` was read between two readings of the local clock. */
export interface ClockReading {
  readonly beforeMs: number;
  readonly serverMs: number;
  readonly afterMs: number;
  /** A server may report whole seconds. */
  readonly precisionMs?: number;
}

export function checkClock(reading: ClockReading | undefined): Finding {
  if (!reading) return ok(CHECK, 'there is no other machine to compare with');
  const { beforeMs, serverMs, afterMs, precisionMs = 0 } = reading;
  const behindMs = Math.max(0, serverMs - afterMs);
  const aheadMs = Math.max(0, beforeMs - (serverMs + precisionMs));
  const differenceMs = Math.max(behindMs, aheadMs);
  if (differenceMs <= DIFFERENCE_MS_MAX) return ok(CHECK, 'agrees with the server');
  const seconds = Math.round(differenceMs / 1_000);
  return warning(
    CHECK,
    `${seconds} s ${behindMs > 0 ? 'behind' : 'ahead of'} the server; locks do not need it, but schedules and restores do`,
    'synchronize both machines, such as with chrony or systemd-timesyncd',
  );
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
