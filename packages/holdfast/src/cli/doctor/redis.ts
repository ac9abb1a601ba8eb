/**
 * Checks Redis's clock and whether it can lose data. It only uses `INFO` and `TIME`, because
 * managed services block `CONFIG`.
 */

import { INFO_WARNING } from '../../backend/redis/check-server.ts';
import { createConnector } from '../../backend/redis/drivers/connector.ts';
import type { Link } from '../../backend/redis/link.ts';
import { parseSettings } from '../../backend/redis/open.ts';
import { abortable } from '../../base/abort.ts';
import { systemClock } from '../../base/node/system.ts';
import { EVICTION_WARNING, mayEvict, type RedisInfo, readInfo } from '../../model/redis/info.ts';
import { checkClock } from './clock.ts';
import { type Finding, fault, ok, toFinding, warning } from './finding.ts';

const CHECK_MS_MAX = 10_000;
const MEMORY_SHARE_MAX = 0.9;

type Settings = ReturnType<typeof parseSettings>;

/** `risks` is the warning that the connected backend reports. */
export async function checkRedis(url: string, risks = ''): Promise<Finding[]> {
  const settings = parseSettings(url);
  const signal = AbortSignal.timeout(CHECK_MS_MAX);
  const connector = await createConnector(settings.target);
  const link = await connector({
    key: settings.names.keys[0],
    signal,
    onEnd() {},
  });
  const findings = await abortable(checkServer(link, settings), signal).finally(link.close);
  return risks.includes(INFO_WARNING)
    ? [...findings, toFinding('failover', INFO_WARNING)]
    : findings;
}

async function checkServer(link: Link, settings: Settings): Promise<Finding[]> {
  const info = await readInfo(link.send, 'default');
  const beforeMs = systemClock.wall();
  const [seconds, micros] = (await link.send(['TIME'])) as string[];
  const serverMs = Number(seconds) * 1_000 + Math.floor(Number(micros) / 1_000);
  return [
    ok(
      'version',
      info.valkey_version
        ? `Valkey ${info.valkey_version}`
        : `Redis ${info.redis_version ?? '(unknown version)'}`,
    ),
    checkClock({ beforeMs, serverMs, afterMs: systemClock.wall() }),
    checkMemory(info),
    checkPersistence(info),
    ...(info.connected_slaves
      ? [checkReplicas(Number(info.connected_slaves), settings.replicas)]
      : []),
    checkBackendId(settings),
  ];
}

function checkMemory(info: RedisInfo): Finding {
  const { maxmemory, maxmemory_policy: policy, used_memory: used } = info;
  if (!policy) return toFinding('memory', EVICTION_WARNING);
  const hasLimit = maxmemory !== '0';
  if (mayEvict(info)) {
    const advice =
      "Set maxmemory-policy to noeviction or a volatile-* policy, or use a Redis server that isn't a cache.";
    return fault(
      'memory',
      `with ${policy}, Redis may evict all locks and schedules when it runs out of memory`,
      advice,
    );
  }
  if (hasLimit && Number(used) > MEMORY_SHARE_MAX * Number(maxmemory)) {
    const advice =
      "Raise maxmemory or delete some data. Once Redis is full, it can't grant locks unless it can evict other keys.";
    return warning('memory', `${used} of ${maxmemory} bytes are in use`, advice);
  }
  return ok('memory', `locks can't be evicted (${hasLimit ? policy : 'no maxmemory'})`);
}

function checkPersistence(info: RedisInfo): Finding {
  if (info.aof_enabled === '1') return ok('persistence', 'the append-only file is enabled');
  const text = info.aof_enabled
    ? 'the append-only file is disabled, so a restart loses all writes since the last snapshot'
    : "this Redis server doesn't report whether its data survives a restart";
  const advice =
    'Set appendonly yes to preserve schedules, cooldowns, and values. Fencing tokens keep increasing either way.';
  return warning('persistence', text, advice);
}

function checkReplicas(connected: number, awaited: number): Finding {
  const text = `${connected} connected, ${awaited} required to confirm each write`;
  if (connected < awaited)
    return fault('replicas', text, 'Start the missing replicas, or lower ?replicas= in the URL.');
  if (connected === 0 || awaited > 0) return ok('replicas', text);
  const advice =
    'After a failover, the old primary may keep granting locks. Protect your data with a guard, or add ?replicas=1 to the URL.';
  return warning('replicas', text, advice);
}

function checkBackendId({ backendId, prefix }: Settings): Finding {
  if (backendId !== `redis-${prefix}`)
    return ok('backend ID', `guards identify this Redis server as ${backendId}`);
  const text =
    "this Redis server uses the default ID, so guards can't tell it apart from another one, such as your staging server";
  const advice =
    'Before any guard has seen this server, set an ID with holdfast store adopt URL NAME, and add ?backendId=NAME to the URL.';
  return warning('backend ID', text, advice);
}
