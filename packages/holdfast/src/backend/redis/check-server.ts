/**
 * Rejects an unsuitable Redis server at startup instead of letting it fail later. A server is
 * unsuitable if it may evict our keys, if its scripts lack a feature that we need, or if the user
 * is missing a permission. We check from a script, because managed services block `CONFIG` and
 * `ACL`.
 */
import { HoldfastError } from '../../model/errors.ts';
import { checkInfo } from '../../model/redis/info.ts';
import type { Link } from './link.ts';
import type { Names } from './names.ts';

/**
 * Returns the commands that the user isn't allowed to run, and any missing scripting feature.
 * Permissions can only be checked on Redis 7 and later. The check itself fails for a renamed
 * command, which we ignore because it isn't a permission problem.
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
  TIME: "Scripts on this Redis server can't call TIME, so locks would never expire. Allow TIME, or keep your locks in PostgreSQL. If you're on ElastiCache Serverless, use a node-based cluster instead.",
  cmsgpack:
    "Scripts on this server don't have Redis's cmsgpack library, which Holdfast requires. Keep your locks in Redis, Valkey, or PostgreSQL instead.",
};

export const INFO_WARNING =
  "Scripts on this Redis server can't read INFO replication, so a failover or restart may go undetected and leave a lock with two holders. Fencing tokens still increase with the clock, and guards still reject stale writes. Protect your data with a guard, or allow INFO.";

interface Use {
  readonly names: Names;
  readonly channel: string;
  readonly replicas: number;
}

/**
 * Returns a warning if the eviction policy can't be determined. Throws `unsupported` for an
 * unsuitable server, and passes on server errors such as `NOPERM`.
 */
export async function checkServer(link: Link, use: Use): Promise<string | undefined> {
  const words = ['EVAL', CHECK, '2', ...use.names.keys, JSON.stringify(listCommands(use))];
  const [denied, lacking] = (await link.send(words)) as [string, string];
  if (denied)
    throw new Error(
      `NOPERM this user isn't allowed to run ${denied} on Holdfast's keys and channels`,
    );
  if (lacking) throw new HoldfastError('unsupported', REJECTIONS[lacking]!);
  return await checkInfo(link.send);
}

/** Returns a sample invocation of every command that the backend and its script require. */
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
