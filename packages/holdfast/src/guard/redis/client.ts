/** Sends commands and scripts through the user's client of Redis. */
import { errorMessage, HoldfastError, invalidArgument, type Outcome } from '../../model/errors.ts';
import { ensureNotHttpClient } from '../../model/redis/client.ts';
import { checkInfo } from '../../model/redis/info.ts';
import type { Script } from './scripts.ts';

/** Lua passes at most 8,000 values to a function, some of which the script itself needs. */
const WORDS_MAX = 7_900;
/** The common commands that change nothing. All others count as writes. */
const READS: ReadonlySet<string> = new Set(
  `EXISTS TYPE TTL PTTL GET MGET GETRANGE GETBIT BITCOUNT STRLEN HGET HMGET HGETALL HEXISTS HKEYS HVALS HLEN HSCAN
  LINDEX LRANGE LLEN LPOS SCARD SISMEMBER SMISMEMBER SMEMBERS SSCAN ZCARD ZCOUNT ZRANGE ZRANGEBYSCORE ZREVRANGE ZRANK
  ZSCORE ZSCAN XLEN XRANGE XREVRANGE JSON.GET`.split(/\s+/),
);

/** A part of a command: its name or an argument. */
export type RedisWord = string | Buffer;

/** `ioredis`. */
interface IoRedis {
  call(command: string, words: RedisWord[]): Promise<unknown>;
  readonly options?: { readonly keyPrefix?: string | undefined };
}
/** `redis` (node-redis): a client of one server, of Sentinel or of a cluster. Their arguments differ. */
interface NodeRedis {
  sendCommand(...args: never[]): Promise<unknown>;
  readonly options?: { readonly keyPrefix?: RedisWord | undefined } | undefined;
}
export type RedisClient = IoRedis | NodeRedis | ((words: RedisWord[]) => Promise<unknown>);

export type Send = (words: RedisWord[]) => Promise<unknown>;

export function isReadOnly([name]: readonly RedisWord[]): boolean {
  return READS.has(String(name).toUpperCase());
}

/** The caller may reuse its lists for the next run. Errors: `invalid-argument`. */
export function copyCommands(list: unknown): RedisWord[][] {
  const commands = listOf(list, 'commands').map((command) => copyWords(command, 'a command'));
  // Checked here, because in the script such a command would fail after the earlier ones were applied.
  if (commands.every(({ length }) => length > 0 && length <= WORDS_MAX)) return commands;
  throw invalidArgument(`a command has 1 to ${WORDS_MAX} words: divide it into several`);
}

function listOf(list: unknown, what: string): unknown[] {
  if (Array.isArray(list)) return [...list];
  throw invalidArgument(`${what}: expected a list, not ${typeof list}`);
}

/**
 * The script finds each command by the number of words before it. So a word must not be a list: some clients would
 * flatten it, and its items would then be run as a command.
 */
export function copyWords(list: unknown, what: string): RedisWord[] {
  return listOf(list, what).map((word) => {
    if (typeof word === 'string' || Buffer.isBuffer(word)) return word;
    if (typeof word === 'number' || typeof word === 'bigint') return String(word);
    const text = `${what} may only contain strings and buffers: convert other values, for example with JSON.stringify`;
    throw invalidArgument(text);
  });
}

/** The function puts `keyPrefix` before the keys of `EVAL`, `EVALSHA` and `DEL`, which is all that the guard needs. */
export function senderOf(client: RedisClient, keyPrefix: string): Send {
  if (typeof client === 'function') return client;
  ensureNotHttpClient(client);
  // ioredis also has a `sendCommand`, with other arguments, so `call` is checked first.
  const { call, sendCommand } = (client ?? {}) as Partial<IoRedis & NodeRedis>;
  // ioredis adds the prefix itself. Some versions do so only for commands in lower case.
  if (call)
    return ([command, ...words]) => (client as IoRedis).call(String(command).toLowerCase(), words);
  if (sendCommand)
    return (words) => sendByNodeRedis(client as NodeRedis, prefixKeys(words, keyPrefix));
  throw invalidArgument(
    'pass a client of ioredis or node-redis, or a function that sends a command',
  );
}

async function sendByNodeRedis(client: NodeRedis, words: RedisWord[]): Promise<unknown> {
  const send = (...args: unknown[]) => client.sendCommand(...(args as never[]));
  // The argument `false` says that the command needs a primary.
  if ('masters' in client) return await send(words[words[0] === 'DEL' ? 1 : 3], false, words);
  return await ('getMasterNode' in client ? send(false, words) : send(words));
}

/** Unlike ioredis, node-redis never connects by itself. Errors: `invalid-argument`. */
export function ensureConnected(client: unknown): void {
  if (Object(client).isOpen !== false) return;
  throw invalidArgument('the client of node-redis is not connected: await client.connect() first');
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

/** Checks that the script has run. Within a `MULTI`, Redis only answers that it will. */
function responsesOf(response: unknown): readonly unknown[] {
  if (Array.isArray(response) && /^\d+$/.test(String(response[0]))) return response;
  const advice = 'give the guard a connection on which nothing else uses MULTI';
  throw new Error(`it answered ${String(response)} instead of running the script: ${advice}`);
}

function effectError(cause: unknown, outcome: Outcome = 'unknown'): HoldfastError {
  const message = errorMessage(cause);
  // The outcome stays unknown, because the client may have sent an earlier copy that has not arrived yet.
  if (/\bOOM command not allowed/.test(message)) {
    const text = `Redis is full, and the guard cannot store a mark, also for a delete: raise maxmemory (${message})`;
    return new HoldfastError('resource-exhausted', text, { cause, outcome });
  }
  return new HoldfastError('unavailable', `Redis: ${message}`, { cause, outcome });
}

/** Returns a warning if the eviction policy is unknown. Errors: `unsupported`, `unavailable`. */
export function probeServer(send: Send): Promise<string | undefined> {
  return checkInfo(send).catch((error) => {
    throw HoldfastError.is(error) ? error : effectError(error, 'rejected');
  });
}

export function unsuitable(why: string): HoldfastError {
  return new HoldfastError('unsupported', `this Redis cannot be guarded: ${why}`);
}
