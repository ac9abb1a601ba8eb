/** Tests the Redis guard with stub clients that simulate unsupported or failing servers. */
import { expect, it } from 'vitest';
import type { RedisWord } from './client.ts';
import { guardRedis } from './index.ts';

/**
 * What a correct server returns for the probe's five tokens, where 1 means accepted and 0 means
 * rejected.
 */
const CORRECT = [1, 0, 0, 0, 1];

/**
 * Creates a stub that responds to scripts with `verdicts`, and then always with 1. The commands in
 * `failing` throw.
 */
function prepared(verdicts: readonly number[], failing: Readonly<Record<string, string>> = {}) {
  const sent: RedisWord[][] = [];
  const left = [...verdicts];
  const send = async (words: RedisWord[]): Promise<unknown> => {
    sent.push(words);
    const failure = failing[String(words[0])];
    if (failure) throw new Error(failure);
    return words[0] === 'INFO' ? 'maxmemory:0\r\n' : [left.shift() ?? 1];
  };
  return { send, sent };
}

it.each([
  ['rejected the first token', [0, 0, 0, 0, 1]],
  ['accepted an older token', [1, 1, 0, 0, 1]],
  ['accepted a single-use token twice', [1, 0, 1, 0, 1]],
  ['compares tokens as strings', [1, 0, 0, 1, 1]],
  ['lost the high-water mark', [1, 0, 0, 0, 0]],
])("rejects a Redis server that %s, and deletes the probe's mark", async (why, verdicts) => {
  const { send, sent } = prepared(verdicts);
  await expect(guardRedis(send)).rejects.toMatchObject({
    code: 'unsupported',
    message: expect.stringContaining(why),
  });
  expect(sent.at(-1)).toEqual(['DEL', sent.at(-2)![3]]);
});

it('opening a read-only replica reports READONLY, even if the cleanup fails too', async () => {
  const { send } = prepared([], { EVALSHA: 'NOSCRIPT', EVAL: 'READONLY', DEL: 'cleanup' });
  const failure = { code: 'unavailable', message: 'The Redis request failed: READONLY' };
  await expect(guardRedis(send)).rejects.toMatchObject(failure);
});

it('`fence` has the outcome `rejected` after a connection error', async () => {
  const failing: Record<string, string> = {};
  const guard = await guardRedis(prepared(CORRECT, failing).send);
  failing.EVALSHA = 'ECONNRESET';
  await expect(guard.fence({ lock: 'r', token: 5 })).rejects.toMatchObject({
    code: 'unavailable',
    outcome: 'rejected',
  });
});

it('numbers in a command are sent as exact decimal strings', async () => {
  const { send, sent } = prepared(CORRECT);
  const guard = await guardRedis(send);
  const commands = [['HSET', '{r}', 7, 2n ** 53n + 1n]] as never;
  await guard.withFence({ lock: 'r', token: 5 }, (redis) => redis.run(commands), { lock: 'r' });
  expect(sent.at(-1)!.slice(-5)).toEqual(['4', 'HSET', '{r}', '7', '9007199254740993']);
});

it("rejects an object that isn't a Redis client", async () => {
  await expect(guardRedis({ host: 'localhost' } as never)).rejects.toMatchObject({
    code: 'invalid-argument',
    message: expect.stringContaining('ioredis or node-redis'),
  });
});
