/**
 * Refuses a Redis that would fail later, in the middle of the work: it may evict the keys, its scripts lack a
 * feature, or the user lacks a right. Managed services forbid `CONFIG` and `ACL`, so a script asks.
 */
import { HoldfastError } from '../../model/errors.ts';
import { checkInfo } from '../../model/redis/info.ts';
import type { Link } from './link.ts';
import type { Names } from './names.ts';

/**
 * Returns the commands that the user may not run, and the feature that scripts lack. Only Redis 7 and later can tell the
 * rights. The question fails for a command that the server has renamed, which is no matter of rights.
 */
const CHECK = `
local denied = {}
for _, command in ipairs(cjson.decode(ARGV[1])) do
  local isKnown, isAllowed = pcall(function() return redis.acl_check_cmd(unpack(command)) end)
  if isKnown and not isAllowed then denied[#denied + 1] = command[1] end
end
local canPack = pcall(function() assert(select(2, cmsgpack.unpack(cmsgpack.pack('', 2 ^ 53 - 1))) == 2 ^ 53 - 1) end)
local lacking = not pcall(redis.call, 'TIME') and 'TIME' or not canPack and 'cmsgpack' or ''
return { table.concat(denied, ', '), lacking }`;

const REJECTIONS: Readonly<Record<string, string>> = {
  TIME: 'scripts on this Redis cannot call TIME, so locks could not expire: allow it, or keep the locks in PostgreSQL. In place of ElastiCache Serverless, use a node-based cluster',
  cmsgpack:
    'scripts on this server lack the library cmsgpack of Redis: keep the locks in Redis, Valkey or PostgreSQL',
};

export const INFO_WARNING =
  'scripts on this Redis cannot read INFO replication, so a failover or restart may go unnoticed, and a lock may then have two holders. Tokens still rise with the clock, and guards still refuse stale writes: protect data with a guard, or allow INFO';

interface Use {
  readonly names: Names;
  readonly channel: string;
  readonly replicas: number;
}

/** Returns a warning if the eviction policy is unknown. Errors: `unsupported`, and those of the server, among them `NOPERM`. */
export async function checkServer(link: Link, use: Use): Promise<string | undefined> {
  const words = ['EVAL', CHECK, '2', ...use.names.keys, JSON.stringify(listCommands(use))];
  const [denied, lacking] = (await link.send(words)) as [string, string];
  if (denied) throw new Error(`NOPERM this user may not run ${denied} on the names of Holdfast`);
  if (lacking) throw new HoldfastError('unsupported', REJECTIONS[lacking]!);
  return await checkInfo(link.send);
}

/** An example of each command that the backend or its script cannot do without. */
function listCommands({ names, channel, replicas }: Use): string[][] {
  const [data, index] = names.keys;
  return [
    ...['TIME', 'PING'].map((name) => [name]),
    ...['EXISTS', 'UNLINK'].map((name) => [name, data, index]),
    ...['HGET', 'HMGET', 'HEXISTS', 'HDEL'].map((name) => [name, data, '']),
    ...['HSET', 'HSETNX'].map((name) => [name, data, '', '']),
    ...['ZSCORE', 'ZREM'].map((name) => [name, index, '']),
    ['ZADD', index, '0', ''],
    ['ZRANGEBYLEX', index, '-', '+'],
    ['EVALSHA', '', '2', data, index],
    ['PUBLISH', channel, ''],
    ['SUBSCRIBE', channel],
    ...(replicas > 0 ? [['WAIT', '0', '0']] : []),
  ];
}
