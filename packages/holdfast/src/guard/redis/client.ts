/** Sends commands and scripts through the application's Redis client. */
import { errorMessage, HoldfastError, invalidArgument, type Outcome } from '../../model/errors.ts';
import { ensureNotHttpClient } from '../../model/redis/client.ts';
import { checkInfo } from '../../model/redis/info.ts';
import type { Script } from './scripts.ts';

/** Lua can pass at most 8,000 values to a function, and the script needs some of them itself. */
const WORDS_MAX = 7_900;
/** Common read-only commands. Everything else is treated as a write. */
const READS: ReadonlySet<string> = new Set(
  `EXISTS TYPE TTL PTTL GET MGET GETRANGE GETBIT BITCOUNT STRLEN HGET HMGET HGETALL HEXISTS HKEYS HVALS HLEN HSCAN
  LINDEX LRANGE LLEN LPOS SCARD SISMEMBER SMISMEMBER SMEMBERS SSCAN ZCARD ZCOUNT ZRANGE ZRANGEBYSCORE ZREVRANGE ZRANK
  ZSCORE ZSCAN XLEN XRANGE XREVRANGE JSON.GET`.split(/\s+/),
);

/** A command name or argument. */
export type RedisWord = string | Buffer;

/** An `ioredis` client. */
interface IoRedis {
  call(command: string, words: RedisWord[]): Promise<unknown>;
  readonly options?: { readonly keyPrefix?: string | undefined };
}
/**
 * A `redis` (node-redis) client for a single server, Sentinel, or a cluster. Each takes different
 * arguments.
 */
interface NodeRedis {
  sendCommand(...args: never[]): Promise<unknown>;
  readonly options?: { readonly keyPrefix?: RedisWord | undefined } | undefined;
}
export type RedisClient = IoRedis | NodeRedis | ((words: RedisWord[]) => Promise<unknown>);

export type Send = (words: RedisWord[]) => Promise<unknown>;

export function isReadOnly([name]: readonly RedisWord[]): boolean {
  return READS.has(String(name).toUpperCase());
}

/**
 * Copies the commands, because the caller may reuse its arrays. Throws `invalid-argument` if
 * they're malformed.
 */
export function copyCommands(list: unknown): RedisWord[][] {
  const commands = listOf(list, 'commands').map((command) => copyWords(command, 'A command'));
  // Check this now, because inside the script the command would fail after earlier ones were
  // already applied.
  if (commands.every(({ length }) => length > 0 && length <= WORDS_MAX)) return commands;
  throw invalidArgument(
    `A command must have 1 to ${WORDS_MAX} items, including its name. Split a longer command into several.`,
  );
}

function listOf(list: unknown, what: string): unknown[] {
  if (Array.isArray(list)) return [...list];
  throw invalidArgument(`${what} must be an array, but got ${typeof list}.`);
}

/**
 * The script locates each command by counting arguments, so an argument must not be an array. Some
 * clients would flatten it, and its items would then run as a command.
 */
export function copyWords(list: unknown, what: string): RedisWord[] {
  return listOf(list, what).map((word) => {
    if (typeof word === 'string' || Buffer.isBuffer(word)) return word;
    if (typeof word === 'number' || typeof word === 'bigint') return String(word);
    const text = `${what} can only contain strings, numbers, and buffers. Convert other values first, for example with JSON.stringify.`;
    throw invalidArgument(text);
  });
}

/**
 * Returns a send function that adds `keyPrefix` to the keys in `EVAL`, `EVALSHA`, and `DEL`, which
 * is all that the guard needs.
 */
export function senderOf(client: RedisClient, keyPrefix: string): Send {
  if (typeof client === 'function') return client;
  ensureNotHttpClient(client);
  // Check for `call` first, because ioredis also has a `sendCommand` with different arguments.
  const { call, sendCommand } = (client ?? {}) as Partial<IoRedis & NodeRedis>;
  // ioredis adds the prefix itself, but some versions only do so for lowercase commands.
  if (call)
    return ([command, ...words]) => (client as IoRedis).call(String(command).toLowerCase(), words);
  if (sendCommand)
    return (words) => sendByNodeRedis(client as NodeRedis, prefixKeys(words, keyPrefix));
  throw invalidArgument(
    'Expected an ioredis or node-redis client, or a function that sends a command.',
  );
}

async function sendByNodeRedis(client: NodeRedis, words: RedisWord[]): Promise<unknown> {
  const send = (...args: unknown[]) => client.sendCommand(...(args as never[]));
  // Passing `false` routes the command to a primary.
  if ('masters' in client) return await send(words[words[0] === 'DEL' ? 1 : 3], false, words);
  return await ('getMasterNode' in client ? send(false, words) : send(words));
}

/**
 * Throws `invalid-argument` for a node-redis client that isn't connected. Unlike ioredis, it never
 * connects automatically.
 */
export function ensureConnected(client: unknown): void {
  if (Object(client).isOpen !== false) return;
  throw invalidArgument(
    "The node-redis client isn't connected. Call `await client.connect()` first.",
  );
}

function prefixKeys(words: RedisWord[], keyPrefix: string): RedisWord[] {
  if (!keyPrefix || words[0] === 'INFO') return words;
  const [from, to] = words[0] === 'DEL' ? [1, words.length] : [3, 3 + Number(words[2])];
  return words.map((word, at) =>
    at >= from && at < to ? Buffer.concat([Buffer.from(keyPrefix), Buffer.from(word)]) : word,
  );
}

export async function evaluate(
  send: Send,
  { sha, source }: Script,
  { keys, words }: { readonly keys: readonly RedisWord[]; readonly words: readonly RedisWord[] },
): Promise<readonly unknown[]> {
  const rest = [String(keys.length), ...keys, ...words];
  try {
    return responsesOf(await send(['EVALSHA', sha, ...rest]));
  } catch (error) {
    if (!/NOSCRIPT/.test(String(error))) throw effectError(error);
  }
  try {
    return responsesOf(await send(['EVAL', source, ...rest]));
  } catch (error) {
    throw effectError(error);
  }
}

/** Checks that the script actually ran. Inside a `MULTI`, Redis only queues it. */
function responsesOf(response: unknown): readonly unknown[] {
  if (Array.isArray(response) && /^\d+$/.test(String(response[0]))) return response;
  const advice = 'Give the guard a connection where nothing else uses MULTI.';
  throw new Error(
    `the server responded with ${String(response)} instead of running the script. ${advice}`,
  );
}

function effectError(cause: unknown, outcome: Outcome = 'unknown'): HoldfastError {
  const message = errorMessage(cause);
  // The outcome stays unknown, because an earlier copy of the request could still be in flight.
  if (/\bOOM command not allowed/.test(message)) {
    const text = `Redis is full, so the guard can't store its high-water mark, even for a delete. Increase maxmemory. Cause: ${message}`;
    return new HoldfastError('resource-exhausted', text, { cause, outcome });
  }
  return new HoldfastError('unavailable', `The Redis request failed: ${message}`, {
    cause,
    outcome,
  });
}

/**
 * Checks the server's configuration, and returns a warning if its eviction policy is unknown. Can
 * throw `unsupported` or `unavailable`.
 */
export function probeServer(send: Send): Promise<string | undefined> {
  return checkInfo(send).catch((error) => {
    throw HoldfastError.is(error) ? error : effectError(error, 'rejected');
  });
}

export function unsuitable(why: string): HoldfastError {
  return new HoldfastError('unsupported', `This Redis server can't be guarded: ${why}`);
}
