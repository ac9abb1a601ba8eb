/**
 * Refuses a Redis that would fail later, in the middle of the work: it may evict the keys, or the user lacks a right.
 * Managed services forbid `CONFIG` and `ACL`, so a script asks.
 */
import { HoldfastError } from '../../model/errors.ts';
import type { Link } from './link.ts';
import type { Names } from './names.ts';

/**
 * Returns `INFO memory`, and the commands that the user may not run. Only Redis 7 and later can tell those. The question
 * fails for a command that the server has renamed, which is no matter of rights.
 */
const CHECK = `
local denied = {}
for _, command in ipairs(cjson.decode(ARGV[1])) do
  local isKnown, isAllowed = pcall(function() return redis.acl_check_cmd(unpack(command)) end)
  if isKnown and not isAllowed then denied[#denied + 1] = command[1] end
end
return { redis.call('INFO', 'memory'), table.concat(denied, ', ') }`;

interface Use {
  readonly names: Names;
  readonly channel: string;
  readonly replicas: number;
}

/** Errors: `unsupported`, and those of the server, among them `NOPERM`. */
export async function checkServer(link: Link, use: Use): Promise<void> {
  const words = ['EVAL', CHECK, '2', ...use.names.keys, JSON.stringify(listCommands(use))];
  const [memory, denied] = (await link.send(words)) as [string, string];
  if (denied) throw new Error(`NOPERM this user may not run ${denied} on the names of Holdfast`);
  const policy = /^maxmemory_policy:(allkeys\S*)/m.exec(memory)?.[1];
  if (!policy || /^maxmemory:0\s*$/m.test(memory)) return;
  throw new HoldfastError(
    'unsupported',
    `with maxmemory-policy ${policy}, this Redis may evict locks and schedules: set the policy to noeviction or volatile-lru (on a managed service, in its parameters), or use a Redis that is not a cache`,
  );
}

/** An example of each command that the engine sends, or its script calls. */
function listCommands({ names, channel, replicas }: Use): string[][] {
  const [data, index] = names.keys;
  return [
    ...['TIME', 'INFO', 'PING'].map((name) => [name]),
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
