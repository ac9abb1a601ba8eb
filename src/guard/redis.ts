/**
 * Guards keys in Redis. One script compares the token, raises the mark and runs the commands. Redis runs no other
 * command during a script.
 *
 * It raises the mark before it runs the commands, so the mark is never behind them. Lua compares all tokens exactly, but
 * formats numbers with only 14 digits, so the script stores and returns the text that it was given.
 */

import { createHash } from 'node:crypto';
import { toHex } from '../base/bytes.ts';
import { systemRandom } from '../base/node/system.ts';
import { errorMessage, HoldfastError, invalidArgument, type Outcome } from '../model/errors.ts';
import { checkOptions } from '../model/options.ts';
import { parseToken, TOKEN_MAX, type Token } from '../model/token.ts';
import { checkRule, type TokenRule } from './fence.ts';
import { GrantVerifier } from './grants/grant-verifier.ts';
import { checkGuardOptions, type GuardOptions } from './grants/guard-options.ts';
import type { PresentedGrant } from './grants/presented-grant.ts';
import { ensureCanWrite } from './grants/verified-grant.ts';
import { ensureComparable } from './marks/mark.ts';

/** The most unanswered runs that one guard may have for one mark. */
const RUNS_OPEN_MAX = 32;
/** Lua passes at most 8,000 values to a function, some of which the script itself needs. */
const WORDS_MAX = 7_900;
/** After this time without a run, a mark may forget the runs of a guard. */
const IDLE_MS_MAX = 3_600_000;

/**
 * KEYS: the mark; the mark that stores the declared lock, which differs from the first only for a permit; the mark of
 * the lock, which may protect many resources; then the user's. ARGV: token, rule, holder, wall ms, generation, authority,
 * lock, number of the run, lowest number without an answer, field of the guard's runs, then each command as count,
 * words.
 *
 * A client sends a run again after a lost answer, and the first copy may arrive at any later time. So the field of the
 * guard's runs holds the time, the lowest unanswered number, and the numbers from there on that were carried out. A
 * lower number is refused: its caller already has an answer, or an error.
 *
 * Returns 0 if the token is stale, 1 with the answers of the commands, 2 if the grant is of another lock, 3 if this
 * run was already carried out, and 4 with the number and the error of a command that has failed.
 */
const SCRIPT = `
local token, rule, generation, authority, lock = ARGV[1], ARGV[2], tonumber(ARGV[5]), ARGV[6], ARGV[7]
local stored = redis.call('HMGET', KEYS[1], 't', 'h', 'a', 'g', ARGV[10])
local run, lowest, done = ARGV[8], tonumber(ARGV[9]), ''
local known, runs = string.match(stored[5] or '0 0', ' (%d+)(.*)')
lowest = math.max(lowest, tonumber(known))
if tonumber(run) < lowest then return {3} end
for number in string.gmatch(runs, '%d+') do
  if number == run then return {3} end
  if tonumber(number) >= lowest then done = done .. ' ' .. number end
end
local mark, last = stored[1], tonumber(stored[4] or 0)
local about = redis.call('HMGET', KEYS[2], 'l', 'u')
local whole = redis.call('HMGET', KEYS[3], 't', 'h', 'a', 'u', 'g')
local declared, owner = about[1], whole[4] or about[2]
if declared and lock ~= '' and declared ~= lock or owner and authority ~= '' and owner ~= authority then
  return {2, owner or '', declared or ''}
end
local function isOlder(markToken, markGeneration)
  return markToken and (tonumber(token) < tonumber(markToken) or token == markToken and generation < markGeneration)
end
local newest = tonumber(whole[5] or 0)
if isOlder(whole[1], newest) then return {0, whole[1], whole[2] or '', whole[3] or '', newest} end
local isSame = token == mark and generation == last
if isOlder(mark, last) or isSame and rule == 'single-use' then
  return {0, mark, stored[2] or '', stored[3] or '', last}
end
local function raise(key) redis.call('HSET', key, 't', token, 'h', ARGV[3], 'a', ARGV[4], 'g', ARGV[5]) end
if not isSame then raise(KEYS[1]) end
if token ~= whole[1] or generation > newest then raise(KEYS[3]) end
-- The time of Redis in ms. With the clock of a guard that is hours off, a run could be forgotten too early.
local now = redis.call('TIME')[1] .. '000'
-- On the first run of a guard, look for guards that are no longer active, and forget their runs. Only a part of the fields is
-- read each time, because there may be many.
if not stored[5] then
  local part = redis.call('HSCAN', KEYS[1], redis.call('HGET', KEYS[1], 'c') or '0', 'COUNT', 20)
  redis.call('HSET', KEYS[1], 'c', part[1])
  local fields = part[2]
  for i = 1, #fields, 2 do
    local at = string.match(fields[i], '^runs:') and string.match(fields[i + 1], '^%d+')
    if at and tonumber(at) < tonumber(now) - ${IDLE_MS_MAX} then redis.call('HDEL', KEYS[1], fields[i]) end
  end
end
redis.call('HSET', KEYS[1], ARGV[10], now .. ' ' .. lowest .. done .. ' ' .. run)
if authority ~= '' and not about[2] then redis.call('HSET', KEYS[2], 'u', authority) end
if authority ~= '' and not whole[4] then redis.call('HSET', KEYS[3], 'u', authority) end
if not declared and lock ~= '' then redis.call('HSET', KEYS[2], 'l', lock) end
-- A script that cleans up may have set an expiry on all keys.
for i = 1, 3 do redis.call('PERSIST', KEYS[i]) end
local answers, at = {1}, 11
while at <= #ARGV do
  local count = tonumber(ARGV[at])
  local words = {}
  for i = 1, count do words[i] = ARGV[at + i] end
  local answer = redis.pcall(unpack(words))
  if type(answer) == 'table' and answer.err then return {4, #answers, answer.err} end
  answers[#answers + 1] = answer
  at = at + count + 1
end
return answers
`;
const SHA = createHash('sha1').update(SCRIPT).digest('hex');

/** A part of a command: its name or an argument. */
export type RedisWord = string | Buffer;

/** `ioredis`. */
interface IoRedis {
  call(command: string, words: RedisWord[]): Promise<unknown>;
  readonly options?: { readonly keyPrefix?: string | undefined };
}
/** `redis` (node-redis). */
interface NodeRedis {
  sendCommand(words: RedisWord[]): Promise<unknown>;
  readonly options?: { readonly keyPrefix?: RedisWord | undefined } | undefined;
}
export type RedisClient = IoRedis | NodeRedis | ((words: RedisWord[]) => Promise<unknown>);

export interface RedisGuardOptions extends GuardOptions {
  /**
   * The key of a resource's mark. In a cluster the guarded keys must be in the same slot. By default the resource is the
   * hash tag, so `{orders/42}:state` is in the slot of its mark.
   */
  readonly markKey?: ((resource: string) => string) | undefined;
}

export interface RedisEffect {
  readonly resource: string;
  readonly rule?: TokenRule | undefined;
  /** The commands, which are run in order and atomically: `[['SET', '{orders/42}:state', 'paid']]`. */
  readonly commands: readonly (readonly RedisWord[])[];
  /** All keys that the commands use. Redis requires them, and a cluster finds its node by them. */
  readonly keys: readonly RedisWord[];
}

type Send = (words: RedisWord[]) => Promise<unknown>;

interface OpenRun {
  readonly number: number;
  /** Settles when this run and all before it for the mark have their answers. */
  readonly answered: Promise<unknown>;
}

export class RedisGuard {
  readonly #verifier: GrantVerifier;
  readonly #send: Send;
  readonly #options: RedisGuardOptions;
  readonly #runsField = newRunsField();
  #runs = 0;
  /** For each mark, the oldest unanswered run and all later runs. */
  readonly #open = new Map<string, OpenRun[]>();

  private constructor(send: Send, options: RedisGuardOptions) {
    this.#verifier = new GrantVerifier('redis', options);
    this.#send = send;
    this.#options = options;
  }

  /**
   * Tests the server. Errors: `resource-unsuitable` when its scripts do not compare tokens exactly, or when it may evict
   * marks; `invalid-argument` when the client has a `keyPrefix`.
   */
  static async open(client: RedisClient, options: RedisGuardOptions = {}): Promise<RedisGuard> {
    checkGuardOptions(options, { markKey: 'function' });
    const send = senderOf(client);
    await probeEviction(send);
    await probeScript(send, options.markKey ?? defaultMarkKey);
    return new RedisGuard(send, options);
  }

  /**
   * Runs the commands if the token is admitted, and returns their answers in order. Errors: `stale`, `token-invalid`,
   * `token-unsealed`; `invalid-argument` for a command that is empty, too long, or refused by Redis; `wrong-lock`, also when another guard has
   * declared another lock for the resource.
   */
  async run(presented: PresentedGrant, effect: RedisEffect): Promise<readonly unknown[]> {
    checkOptions(effect, { resource: 'string', rule: true, commands: true, keys: true });
    const { resource } = effect;
    const rule = checkRule(effect.rule);
    // Copies, because the caller may reuse the lists for its next run.
    const commands = listOf(effect.commands, 'commands').map((command) =>
      wordsOf(command, 'a command'),
    );
    const userKeys = wordsOf(effect.keys, 'keys');
    // Checked here, because in the script such a command would fail after the earlier ones were applied.
    if (commands.some(({ length }) => length === 0 || length > WORDS_MAX)) {
      const text = `a command has 1 to ${WORDS_MAX} words: divide it into several`;
      throw invalidArgument(text);
    }
    const grant = await this.#verifier.verify(presented, resource);
    const {
      holder = '',
      generation = 0,
      authority = '',
      lock = '',
      permitOf = grant.resource,
    } = grant;
    const words = (run: number, lowestOpen: number): RedisWord[] => [
      ...[String(grant.token), rule, holder, String(this.#verifier.clock.wall())],
      ...[String(generation), authority, lock, String(run), String(lowestOpen), this.#runsField],
      ...commands.flatMap((command) => [String(command.length), ...command]),
    ];
    const marks = [grant.resource, permitOf, grant.lockMark ?? grant.resource];
    const keys = [...marks.map((name) => this.#markKey(name)), ...userKeys];
    const answer = await this.#runNumbered(String(keys[0]), async (run, lowestOpen) => {
      ensureCanWrite(grant);
      return await evaluate(this.#send, keys, words(run, lowestOpen));
    });
    if (Number(answer[0]) === 2) {
      const [, known, declared] = answer.map(String);
      ensureComparable({ authority: known, lock: declared }, grant);
    }
    if (Number(answer[0]) === 3) {
      const text = `the commands for ${resource} were carried out, and their answers were lost`;
      throw new HoldfastError('unavailable', text, { outcome: 'unknown' });
    }
    if (Number(answer[0]) === 0) {
      const [, mark, holder, at, last] = answer.map(String);
      throw this.#verifier.reportRefused(grant, {
        token: parseToken(mark),
        holder: holder || undefined,
        atMs: at ? Number(at) : undefined,
        generation: Number(last),
      });
    }
    this.#verifier.reportAdmitted(grant);
    if (Number(answer[0]) === 4) throw commandError(Number(answer[1]), String(answer[2]));
    return answer.slice(1);
  }

  /**
   * The newest token that was admitted, 0 before the first. Each permit of a semaphore has its own mark: `slot` is the number
   * of the permit.
   */
  async mark(resource: string, slot?: number): Promise<Token> {
    const name = this.#verifier.markOfResource(resource, slot);
    const mark = await this.#send(['HGET', this.#markKey(name), 't']).catch((cause) => {
      throw effectError(cause, 'rejected');
    });
    return mark === null ? 0 : parseToken(String(mark));
  }

  /**
   * Numbers the run, and waits while too many earlier runs are open. This limits the size of the mark, which remembers
   * every run since the oldest unanswered one.
   */
  async #runNumbered<T>(
    mark: string,
    run: (number: number, lowestOpen: number) => Promise<T>,
  ): Promise<T> {
    const open = this.#open.get(mark) ?? [];
    this.#open.set(mark, open);
    const number = ++this.#runs;
    const turn = Promise.resolve(open.at(-RUNS_OPEN_MAX)?.answered);
    const answer = turn.then(() => run(number, open[0]!.number));
    const answered = Promise.allSettled([open.at(-1)?.answered, answer]).then(() => {
      open.shift();
      if (open.length === 0) this.#open.delete(mark);
    });
    open.push({ number, answered });
    return await answer;
  }

  #markKey(resource: string): string {
    return (this.#options.markKey ?? defaultMarkKey)(resource);
  }
}

function listOf(list: unknown, what: string): unknown[] {
  if (Array.isArray(list)) return [...list];
  throw invalidArgument(`${what}: expected a list, not ${typeof list}`);
}

/**
 * The script finds each command by the number of words before it. So a word must not be a list: some clients would
 * flatten it, and its items would then be run as a command.
 */
function wordsOf(list: unknown, what: string): RedisWord[] {
  return listOf(list, what).map((word) => {
    if (typeof word === 'string' || Buffer.isBuffer(word)) return word;
    if (typeof word === 'number' || typeof word === 'bigint') return String(word);
    const text = `${what} may only contain strings and buffers: convert other values, for example with JSON.stringify`;
    throw invalidArgument(text);
  });
}

function newRunsField(): string {
  return `runs:${toHex(systemRandom.bytes(8))}`;
}

/** The hash tag is the name of the resource or lock, so that in a cluster all marks of `orders/42` are in one slot. */
function defaultMarkKey(name: string): string {
  return name.replace(/^(\.holdfast\/[a-z/-]+?\/\d*\/)?(.*)$/s, 'holdfast:mark:$1{$2}');
}

function senderOf(client: RedisClient): Send {
  if (typeof client === 'function') return client;
  // ioredis also has a `sendCommand`, with other arguments, so `call` is checked first.
  const { call, sendCommand, options } = client as Partial<IoRedis & NodeRedis>;
  if (options?.keyPrefix?.length) {
    throw invalidArgument(
      'the client does not put its `keyPrefix` before the keys in guarded commands: give the guard a ' +
        "client without one, `client.duplicate({ keyPrefix: '' })`, and write the prefix into `keys` and `commands`",
    );
  }
  if (call) return ([command, ...words]) => call.call(client, String(command), words);
  if (sendCommand) return (words) => sendCommand.call(client, words);
  throw invalidArgument(
    'pass a client of ioredis or node-redis, or a function that sends a command',
  );
}

async function evaluate(
  send: Send,
  keys: readonly RedisWord[],
  words: readonly RedisWord[],
): Promise<readonly unknown[]> {
  const rest = [String(keys.length), ...keys, ...words];
  try {
    return answersOf(await send(['EVALSHA', SHA, ...rest]));
  } catch (error) {
    if (!/NOSCRIPT/.test(String(error))) throw effectError(error);
  }
  try {
    return answersOf(await send(['EVAL', SCRIPT, ...rest]));
  } catch (error) {
    throw effectError(error);
  }
}

/** Checks that the script has run. Within a `MULTI`, Redis only answers that it will. */
function answersOf(answer: unknown): readonly unknown[] {
  if (Array.isArray(answer) && /^[0-4]$/.test(String(answer[0]))) return answer;
  const advice = 'give the guard a connection on which nothing else uses MULTI';
  throw new Error(`it answered ${String(answer)} instead of running the script: ${advice}`);
}

/** Redis rolls back neither the mark nor the commands before the one that failed. */
function commandError(number: number, reply: string): HoldfastError {
  const applied = number > 1 ? '; the commands before it were applied' : '';
  const text = `Redis has refused command ${number}${applied}: ${reply}`;
  return new HoldfastError('invalid-argument', text, { outcome: 'unknown' });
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

async function probeEviction(send: Send): Promise<void> {
  const memory = String(
    await send(['INFO', 'memory']).catch((cause) => Promise.reject(effectError(cause, 'rejected'))),
  );
  const policy = /maxmemory_policy:(\S+)/.exec(memory)?.[1] ?? 'noeviction';
  const bounded = !/^maxmemory:0\s*$/m.test(memory);
  if (bounded && policy !== 'noeviction' && !policy.startsWith('volatile-')) {
    throw unsuitable(
      `maxmemory-policy ${policy} may evict the marks; use noeviction or volatile-*`,
    );
  }
}

async function probeScript(send: Send, markKey: (resource: string) => string): Promise<void> {
  const key = markKey(`holdfast-probe-${toHex(systemRandom.bytes(8))}`);
  const attempt = async (token: Token, rule: TokenRule): Promise<boolean> =>
    Number(
      (
        await evaluate(
          send,
          [key, key, key],
          [String(token), rule, '', '0', '0', '', '', '1', '1', newRunsField()],
        )
      )[0],
    ) === 1;
  try {
    if (!(await attempt(TOKEN_MAX, 'reusable'))) throw unsuitable('it refused the first token');
    if (await attempt(TOKEN_MAX - 1, 'reusable')) throw unsuitable('it admitted an older token');
    if (await attempt(TOKEN_MAX, 'single-use')) throw unsuitable('it admitted a token twice');
    if (await attempt(99, 'reusable')) throw unsuitable('it compares tokens as text');
    if (!(await attempt(TOKEN_MAX, 'reusable'))) throw unsuitable('it forgot the mark');
  } finally {
    // Ignores an error of `DEL`, as on a replica, because it would hide the error of the probe.
    await send(['DEL', key]).catch(() => {});
  }
}

function unsuitable(why: string): HoldfastError {
  return new HoldfastError('resource-unsuitable', `this Redis cannot be guarded: ${why}`);
}
