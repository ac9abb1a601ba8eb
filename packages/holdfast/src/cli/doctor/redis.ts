/** Checks what a Redis can forget, and its clock. It reads only `INFO` and `TIME`: managed services forbid `CONFIG`. */

import { INFO_WARNING } from '../../backend/redis/check-server.ts';
import { createConnector } from '../../backend/redis/drivers/connector.ts';
import type { Link } from '../../backend/redis/link.ts';
import { parseSettings } from '../../backend/redis/open.ts';
import { abortable } from '../../base/abort.ts';
import { systemClock } from '../../base/node/system.ts';
import { EVICTION_WARNING, mayEvict, type RedisInfo, readInfo } from '../../model/redis/info.ts';
import { checkClock } from './clock.ts';
import { type Finding, fault, ok, warning } from './finding.ts';

const CHECK_MS_MAX = 10_000;
const MEMORY_SHARE_MAX = 0.9;

type Settings = ReturnType<typeof parseSettings>;

/** `risks` is the warning of the open backend. */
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

/** A warning of the backend has its remedy after a colon. */
function toFinding(check: string, risk: string): Finding {
  const [text = '', advice = ''] = risk.split(': ');
  return warning(check, text, advice);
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
        : `Redis ${info.redis_version ?? 'of an unknown version'}`,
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
      'set maxmemory-policy to noeviction or a volatile-* policy, or use a Redis that is not a cache';
    return fault(
      'memory',
      `with ${policy}, a full Redis may evict all locks and schedules`,
      advice,
    );
  }
  if (hasLimit && Number(used) > MEMORY_SHARE_MAX * Number(maxmemory)) {
    const advice =
      'a full Redis grants no locks unless it can evict other keys: raise maxmemory, or delete data';
    return warning('memory', `${used} of ${maxmemory} bytes are in use`, advice);
  }
  return ok('memory', `locks are not evicted (${hasLimit ? policy : 'no maxmemory'})`);
}

function checkPersistence(info: RedisInfo): Finding {
  if (info.aof_enabled === '1') return ok('persistence', 'there is an append-only file');
  const text = info.aof_enabled
    ? 'there is no append-only file: a restart forgets all writes since the last snapshot'
    : 'this Redis does not tell whether its data survives a restart';
  const advice = 'tokens still rise. To keep schedules, cooldowns and values, set appendonly yes';
  return warning('persistence', text, advice);
}

function checkReplicas(connected: number, awaited: number): Finding {
  const text = `${connected} connected, and writes wait for ${awaited}`;
  if (connected < awaited)
    return fault('replicas', text, 'start the missing replicas, or lower ?replicas= in the URL');
  if (connected === 0 || awaited > 0) return ok('replicas', text);
  const advice =
    'a primary that was replaced may go on granting locks: protect data with a guard, or add ?replicas=1 to the URL';
  return warning('replicas', text, advice);
}

function checkBackendId({ backendId, prefix }: Settings): Finding {
  if (backendId !== `redis-${prefix}`)
    return ok('backend ID', `guards know this Redis as ${backendId}`);
  const text =
    'it has the default name, so guards cannot tell it from another Redis, such as that of staging';
  const advice =
    'before a guard has seen it, choose a name with holdfast store adopt URL NAME, and add ?backendId=NAME to the URL';
  return warning('backend ID', text, advice);
}
