/**
 * Reads Redis's `INFO` for the backend, the guard, and `holdfast doctor`. Managed services may
 * block this command or omit fields.
 */
import { errorMessage, HoldfastError } from '../errors.ts';

export type RedisInfo = Readonly<Record<string, string | undefined>>;
type Send = (words: string[]) => Promise<unknown>;

export const WARNING_CODE = 'HOLDFAST_REDIS_INFO';
export const EVICTION_WARNING =
  "This Redis server doesn't report its maxmemory-policy. Make sure it's noeviction or volatile-*. Otherwise, when memory is full, Redis may evict locks and the high-water marks that guardRedis uses to reject stale writes.";

/** Returns an empty object if the server rejects the command. Connection errors are thrown. */
export async function readInfo(send: Send, section: string): Promise<RedisInfo> {
  try {
    const lines = String(await send(['INFO', section])).split(/\r?\n/);
    return Object.fromEntries(lines.map((line) => line.split(':')));
  } catch (error) {
    if (/^(ERR|NOPERM) /.test(errorMessage(error))) return {};
    throw error;
  }
}

/**
 * Whether the server reports that it may evict keys that don't have an expiration. We match the
 * safe policies, because Redis-compatible servers have their own names for the others.
 */
export function mayEvict({ maxmemory, maxmemory_policy: policy }: RedisInfo): boolean {
  return policy !== undefined && maxmemory !== '0' && !/^(noeviction|volatile-)/.test(policy);
}

/**
 * Throws `unsupported` if the server may evict keys or has several primaries, and returns a warning
 * if its eviction policy is unknown. Connection errors are thrown too.
 */
export async function checkInfo(send: Send): Promise<string | undefined> {
  const [memory, crdt] = await Promise.all([readInfo(send, 'memory'), readInfo(send, 'crdt')]);
  if (crdt.crdt_config_version) {
    throw new HoldfastError(
      'unsupported',
      'Redis Active-Active databases are not supported, because each region could grant the same lock to a different holder. Use a database with a single primary.',
    );
  }
  if (mayEvict(memory)) {
    throw new HoldfastError(
      'unsupported',
      `This Redis server uses maxmemory-policy ${memory.maxmemory_policy}, so it may evict locks, schedules, and high-water marks. Set the policy to noeviction or volatile-lru (in your provider's settings, if it's a managed service), or use a Redis server that isn't a cache.`,
    );
  }
  return memory.maxmemory_policy ? undefined : EVICTION_WARNING;
}
