/**
 * Emulates managed Redis services on a real Redis server. The configuration disables commands, and
 * a proxy restricts scripts and rewrites `INFO` responses. This reproduces a service's
 * restrictions, but not its implementation.
 */
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { pipeline } from 'node:stream';
import { startRedis } from './redis.ts';

type Server = { url: string } & AsyncDisposable;

export interface Restrictions {
  /** The commands to disable, separated by spaces. */
  readonly without?: string;
  readonly notInScripts?: readonly string[];
  /** Lua code that edits `text`, which holds the `INFO` response for `section`. */
  readonly changeInfo?: string;
  /** Lua that runs before each script. */
  readonly prelude?: string;
}

const ADMINISTRATION = 'BGREWRITEAOF BGSAVE CONFIG DEBUG MIGRATE REPLICAOF SAVE SHUTDOWN';
const dropLines = (...starts: string[]): string =>
  starts.map((start) => `text = text:gsub('\\n${start}[^\\n]*', '')`).join(' ');

const REDIS_CLOUD: Restrictions = {
  without: `${ADMINISTRATION} CLUSTER ROLE`,
  notInScripts: ['INFO'],
  changeInfo: dropLines('master_repl', 'maxmemory:'),
};
const UPSTASH: Restrictions = {
  without: `${ADMINISTRATION} CLUSTER ROLE`,
  changeInfo: dropLines('master_', 'role:', 'connected_slaves:', 'run_id:', 'uptime_', 'aof_'),
};

export const REDIS_PLATFORMS: readonly {
  name: string;
  emulates: string;
  refusal?: RegExp;
  start(): Promise<Server>;
}[] = [
  {
    name: 'Redis Cloud',
    emulates: "scripts can't call INFO, and INFO has fewer fields",
    start: () => startRestricted(REDIS_CLOUD),
  },
  {
    name: 'Redis Cloud, Active-Active',
    emulates: 'the same as Redis Cloud, plus a crdt section in INFO',
    refusal: /Active-Active.*Use a database with a single primary/,
    start: () =>
      startRestricted({
        ...REDIS_CLOUD,
        changeInfo: `if section == 'crdt' then text = '# CRDT Context\\r\\ncrdt_config_version:1\\r\\n' end`,
      }),
  },
  {
    name: 'Upstash',
    emulates: 'INFO has no details about replication or the process',
    start: () => startRestricted(UPSTASH),
  },
  {
    name: 'Upstash with eviction',
    emulates: 'the same as Upstash, with the optimistic-volatile eviction policy',
    refusal: /optimistic-volatile.*noeviction/,
    start: () =>
      startRestricted({
        ...UPSTASH,
        changeInfo: `${UPSTASH.changeInfo} text = text:gsub('noeviction', 'optimistic-volatile'):gsub('maxmemory:0', 'maxmemory:67108864')`,
      }),
  },
  {
    name: 'ElastiCache, MemoryDB and Azure Cache for Redis',
    emulates: 'no CONFIG, ACL, or other administrative commands',
    start: () => startRestricted({ without: `${ADMINISTRATION} ACL MODULE PSYNC SLAVEOF SYNC` }),
  },
  {
    name: 'ElastiCache Serverless',
    emulates: 'scripts need a key, and can call neither TIME nor INFO',
    refusal: /TIME.*ElastiCache Serverless.*node-based/,
    start: () =>
      startRestricted({
        without: ADMINISTRATION,
        notInScripts: ['TIME', 'INFO'],
        prelude: `if #KEYS == 0 then return { err = 'ERR Lua scripts without any input keys are not supported.' } end`,
      }),
  },
  {
    name: 'Memorystore',
    emulates: 'no CLIENT, CLUSTER, COMMAND, or administrative commands',
    start: () => startRestricted({ without: `${ADMINISTRATION} ACL CLIENT CLUSTER COMMAND` }),
  },
];

export async function startRestricted(restrictions: Restrictions): Promise<Server> {
  const removed = restrictions.without?.split(' ') ?? [];
  const redis = await startRedis({
    args: removed.flatMap((name) => ['--rename-command', name, '']),
  });
  const { notInScripts, changeInfo, prelude } = restrictions;
  if (!(notInScripts || changeInfo || prelude)) return redis;
  const rewrite = createRewriter(restrictions);
  const sockets = new Set<Socket>();
  const proxy = createServer({ noDelay: true }, (client) => {
    const server = connect({ host: '127.0.0.1', port: redis.port, noDelay: true });
    sockets.add(client);
    client.on('close', () => sockets.delete(client));
    const forward = async function* (chunks: AsyncIterable<Buffer>) {
      for await (const words of readCommands(chunks)) yield encode(rewrite(words));
    };
    pipeline(client, forward, server, () => {});
    pipeline(server, client, () => {});
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  return {
    url: `redis://127.0.0.1:${(proxy.address() as AddressInfo).port}`,
    async [Symbol.asyncDispose]() {
      proxy.close();
      for (const socket of sockets) socket.destroy();
      await redis.stop();
    },
  };
}

/**
 * Rewrites each script to use a restricted `redis` object instead of the global one. This changes
 * the script's hash.
 */
function createRewriter({ notInScripts = [], changeInfo = '', prelude = '' }: Restrictions) {
  const info = `local function info(section) local text = redis.call('INFO', section or 'default') ${changeInfo} return text end`;
  const sandbox = `${info}
    local function restrict(call, fail)
      return function(name, ...)
        if (' ${notInScripts.join(' ')} '):find(' ' .. name:upper() .. ' ', 1, true) then
          return fail({ err = 'ERR This Redis command is not allowed from script' })
        end
        if name:upper() == 'INFO' then return info(...) end
        return call(name, ...)
      end
    end
    local redis = setmetatable(
      { call = restrict(redis.call, error), pcall = restrict(redis.pcall, function(reply) return reply end) },
      { __index = redis })
    ${prelude}\n`;
  const hashes = new Map<string, string>();
  const hash = (script: string) => createHash('sha1').update(script, 'latin1').digest('hex');
  return (words: string[]): string[] => {
    const [name = '', first = '', ...rest] = words;
    switch (name.toUpperCase()) {
      case 'INFO':
        return ['EVAL', `${info} return info(ARGV[1])`, '0', ...words.slice(1)];
      case 'EVALSHA':
        return [name, hashes.get(first) ?? first, ...rest];
      case 'EVAL':
        hashes.set(hash(first), hash(sandbox + first));
        return [name, sandbox + first, ...rest];
      default:
        return words;
    }
  };
}

/**
 * Parses Redis commands into their arguments. They're decoded as Latin-1, so each character is one
 * byte.
 */
async function* readCommands(chunks: AsyncIterable<Buffer>): AsyncGenerator<string[]> {
  let [text, count] = ['', 0];
  const words: string[] = [];
  for await (const chunk of chunks) {
    text += chunk.toString('latin1');
    for (;;) {
      const [head, kind, size] = /^([*$])(\d+)\r\n/.exec(text) ?? [];
      if (!head) break;
      const end = head.length + (kind === '*' ? 0 : Number(size) + 2);
      if (text.length < end) break;
      if (kind === '*') count = Number(size);
      else words.push(text.slice(head.length, end - 2));
      text = text.slice(end);
      if (words.length === count) yield words.splice(0);
    }
  }
}

function encode(words: readonly string[]): Buffer {
  const parts = words.map((word) => `$${word.length}\r\n${word}\r\n`);
  return Buffer.from(`*${words.length}\r\n${parts.join('')}`, 'latin1');
}
