/** What the backend, the guard and `holdfast doctor` learn from `INFO`. Managed services forbid it, or leave out fields. */
import { errorMessage, HoldfastError } from '../errors.ts';

export type RedisInfo = Readonly<Record<string, string | undefined>>;
type Send = (words: string[]) => Promise<unknown>;

export const WARNING_CODE = 'HOLDFAST_REDIS_INFO';
export const EVICTION_WARNING =
  'this Redis does not tell its maxmemory-policy: make sure that it is noeviction or volatile-*, or a full Redis may evict locks, and the marks by which guardRedis refuses stale writes';

/** Returns no fields if the server refuses the command. Errors: those of the connection. */
export async function readInfo(send: Send, section: string): Promise<RedisInfo> {
  try {
    const lines = String(await send(['INFO', section])).split(/\r?\n/);
    return Object.fromEntries(lines.map((line) => line.split(':')));
  } catch (error) {
    if (/^(ERR|NOPERM) /.test(errorMessage(error))) return {};
    throw error;
  }
}

/** Whether the server says that it may evict keys without an expiry. Other products have policies of other names. */
export function mayEvict({ maxmemory, maxmemory_policy: policy }: RedisInfo): boolean {
  return policy !== undefined && maxmemory !== '0' && !/^(noeviction|volatile-)/.test(policy);
}

/**
 * Refuses a server that may evict keys, or that has several primaries. Returns a warning if its policy is unknown.
 * Errors: `unsupported`, and those of the connection.
 */
export async function checkInfo(send: Send): Promise<string | undefined> {
  const [memory, crdt] = await Promise.all([readInfo(send, 'memory'), readInfo(send, 'crdt')]);
  if (crdt.crdt_config_version) {
    throw new HoldfastError(
      'unsupported',
      'this Redis is an Active-Active database, in which each region would admit its own holder: use a database with one primary',
    );
  }
  if (mayEvict(memory)) {
    throw new HoldfastError(
      'unsupported',
      `with maxmemory-policy ${memory.maxmemory_policy}, this Redis may evict locks, schedules and marks: set the policy to noeviction or volatile-lru (on a managed service, in its settings), or use a Redis that is not a cache`,
    );
  }
  return memory.maxmemory_policy ? undefined : EVICTION_WARNING;
}
