import { Redis as IoRedis } from 'ioredis';
import { createClient } from 'redis';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { lateKeys } from '../../../test/late-keys.ts';
import { installed } from '../../../test/servers/daemon.ts';
import { type Redis, startRedis } from '../../../test/servers/redis.ts';
import { systemClock } from '../../base/node/system.ts';
import { RedisGuard } from './index.ts';
import { generateSealKey, sealKeySet, sealToken } from '../seals/seal.ts';

const held = (token: number) => ({ lock: 'r', token });

describe.skipIf(!installed('redis-server'))('the Redis guard on a real server (Debian)', () => {
  let server: Redis;
  let client: IoRedis;
  let guard: RedisGuard;

  beforeAll(async () => {
    server = await startRedis();
    client = new IoRedis(server.url, { lazyConnect: true });
    guard = await RedisGuard.open(client);
  });
  beforeEach(async () => void (await client.flushall()));
  afterAll(async () => {
    client?.disconnect();
    await server?.stop();
  });

  const set = (value: string, rule: 'reusable' | 'single-use' = 'reusable') => ({
    resource: 'r',
    rule,
    keys: ['{r}'],
    commands: [['SET', '{r}', value]],
  });

  it('refuses an older token, names the holder of the mark, and changes nothing', async () => {
    await guard.run({ lock: 'r', token: 34, holder: 'worker-2' }, set('new'));
    await expect(guard.run(held(33), set('stale'))).rejects.toThrow(
      /^stale: token 33 < mark 34 \(raised by worker-2 at 20/,
    );
    expect(await client.get('{r}')).toBe('new');
    expect(await guard.mark('r')).toBe(34);
    expect(await guard.mark('other')).toBe(0);
  });

  it('refuses a mistyped rule, which would admit a token again', async () => {
    const ticket = set('sold', 'single_use' as never);
    await expect(guard.run(held(5), ticket)).rejects.toMatchObject({ code: 'invalid-argument' });
    expect(await client.get('{r}')).toBeNull();
  });

  it('compares tokens as numbers, exactly, up to the highest', async () => {
    await guard.run(held(9), set('a'));
    await guard.run(held(10), set('b'));
    await expect(guard.run(held(9), set('c'))).rejects.toMatchObject({ code: 'stale' });
    await guard.run(held(Number.MAX_SAFE_INTEGER - 1), set('d'));
    await expect(guard.run(held(Number.MAX_SAFE_INTEGER - 2), set('e'))).rejects.toMatchObject({
      code: 'stale',
      details: { mark: Number.MAX_SAFE_INTEGER - 1 },
    });
    await guard.run(held(Number.MAX_SAFE_INTEGER), set('f'));
    await expect(guard.run(held(2 ** 53), set('g'))).rejects.toMatchObject({
      code: 'token-invalid',
    });
    expect(await guard.mark('r')).toBe(Number.MAX_SAFE_INTEGER);
  });

  it('runs the commands as they were at the call', async () => {
    const [commands, keys] = [[['SET', '{r}', 'paid']], ['{r}']];
    const run = guard.run(held(7), { resource: 'r', commands, keys });
    commands[0]!.length = 0;
    commands.length = 0;
    keys.length = 0;
    expect(await run).toEqual(['OK']);
    expect(await client.get('{r}')).toBe('paid');
  });

  it('does not take the answer within a MULTI of the same connection for success', async () => {
    await client.multi({ pipeline: false });
    const [run] = await Promise.allSettled([guard.run(held(7), set('queued'))]);
    await client.call('DISCARD');
    expect(run).toMatchObject({ reason: { code: 'unavailable', outcome: 'unknown' } });
    expect(await client.get('{r}')).toBe(null);
  });

  it('reports a command that Redis refuses as an error that a retry does not mend', async () => {
    const run = (...commands: string[][]) =>
      guard.run(held(7), { resource: 'r', keys: ['{r}'], commands });
    await expect(run(['SET', '{r}', 'text'], ['INCR', '{r}'])).rejects.toMatchObject({
      code: 'invalid-argument',
      outcome: 'unknown',
      message: expect.stringMatching(/command 2; the commands before it were applied.*integer/),
    });
    await expect(run(['SETT', '{r}', 'x'])).rejects.toMatchObject({
      code: 'invalid-argument',
    });
    expect(await run(['GET', '{r}missing'], ['GET', '{r}'])).toEqual([null, 'text']);
  });

  it('reports a full Redis as exhausted, and changes nothing', async () => {
    await client.call('CONFIG', 'SET', 'maxmemory', '1');
    try {
      const refusal = { code: 'resource-exhausted', outcome: 'unknown' };
      await expect(guard.run(held(7), set('more'))).rejects.toMatchObject(refusal);
    } finally {
      await client.call('CONFIG', 'SET', 'maxmemory', '0');
    }
    expect(await guard.mark('r')).toBe(0);
  });

  it('runs more commands than a function can have arguments', async () => {
    const commands = Array.from({ length: 50_000 }, () => ['INCR', '{r}']);
    await guard.run(held(7), { resource: 'r', keys: ['{r}'], commands });
    expect(await client.get('{r}')).toBe('50000');
  });

  it('reports a client without a connection as unavailable', async () => {
    const opening = RedisGuard.open(() => Promise.reject(new Error('The client is closed')));
    await expect(opening).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
  });

  it('refuses a word that is a list, whose items could run as a command', async () => {
    await client.set('{r}other', 'kept');
    for (const command of [['SET', '{r}', ['x', '2', 'DEL', '{r}other']], 'PING']) {
      const run = guard.run(held(5), {
        resource: 'r',
        keys: ['{r}'],
        commands: [command as never],
      });
      await expect(run).rejects.toMatchObject({ code: 'invalid-argument' });
    }
    expect(await client.get('{r}other')).toBe('kept');
  });

  it('carries out a run once if the client repeats it after a lost answer', async () => {
    const repeating = await RedisGuard.open(async ([command, ...words]) => {
      const send = () => client.call(String(command), ...words);
      if (words.includes('INCR')) await send();
      return await send();
    });
    for (const rule of ['reusable', 'single-use'] as const) {
      const effect = {
        resource: rule,
        rule,
        keys: [`{${rule}}`],
        commands: [['INCR', `{${rule}}`]],
      };
      const run = repeating.run({ lock: rule, token: 5 }, effect);
      await expect(run).rejects.toMatchObject({ code: 'unavailable', outcome: 'unknown' });
      expect(await client.get(`{${rule}}`)).toBe('1');
    }
  });

  const count = { resource: 'r', keys: ['{r}'], commands: [['INCR', '{r}']] };

  it('carries out each of many runs once if all their answers are lost', async () => {
    const repeating = await RedisGuard.open(async ([command, ...words]) => {
      const send = () => client.call(String(command), ...words);
      if (words.includes('INCR')) await send();
      return await send();
    });
    const runs = Array.from({ length: 100 }, () => repeating.run(held(5), count));
    for (const ended of await Promise.allSettled(runs)) {
      expect(ended).toMatchObject({ status: 'rejected', reason: { outcome: 'unknown' } });
    }
    expect(await client.get('{r}')).toBe('100');
  });

  it('recognises a repeated run after many runs of another guard', async () => {
    const repeating = await RedisGuard.open(async ([command, ...words]) => {
      const send = () => client.call(String(command), ...words);
      if (words.includes('INCR')) {
        await send();
        await Promise.all(Array.from({ length: 100 }, () => guard.run(held(5), count)));
      }
      return await send();
    });
    await expect(repeating.run(held(5), count)).rejects.toMatchObject({ outcome: 'unknown' });
    expect(await client.get('{r}')).toBe('101');
  });

  /** A guard whose client keeps a copy of each run, as a slow network may. */
  const openRecorded = async (failing = 0) => {
    const copies: (() => Promise<unknown>)[] = [];
    const recorded = await RedisGuard.open(async ([command, ...words]) => {
      const send = () => client.call(String(command), ...words);
      if (words.includes('SET') && copies.push(send) <= failing) throw new Error('lost');
      return await send();
    });
    return { recorded, copies };
  };

  it('refuses a copy that arrives after any number of later runs', async () => {
    const { recorded, copies } = await openRecorded();
    for (let i = 0; i < 100; i++) await recorded.run(held(5), set(String(i)));
    for (const arrive of copies) expect(await arrive()).toEqual([3]);
    expect(await client.get('{r}')).toBe('99');
    expect(await client.hvals('holdfast:mark:{r}')).toContainEqual(
      expect.stringMatching(/^\d+ 100 100$/),
    );
  });

  it('refuses a run that its caller has given up and that arrives after a later one', async () => {
    const { recorded, copies } = await openRecorded(1);
    const lost = recorded.run(held(5), set('lost'));
    await expect(lost).rejects.toMatchObject({ outcome: 'unknown' });
    await recorded.run(held(5), set('later'));
    expect(await copies[0]!()).toEqual([3]);
    expect(await client.get('{r}')).toBe('later');
  });

  it('carries out a run that is overtaken by later ones', async () => {
    let release = (): void => {};
    const delayed = new Promise<void>((resolve) => {
      release = resolve;
    });
    const slow = await RedisGuard.open(async ([command, ...words]) => {
      if (words.includes('first')) await delayed;
      return await client.call(String(command), ...words);
    });
    const first = slow.run(held(5), set('first'));
    const later = Array.from({ length: 31 }, () => slow.run(held(5), set('later')));
    await Promise.all(later);
    release();
    expect(await first).toEqual(['OK']);
  });

  it('forgets the runs of guards that have been idle for more than an hour', async () => {
    const mark = 'holdfast:mark:{r}';
    const runWithClock = async (aheadMs: number): Promise<void> => {
      const clock = { ...systemClock, wall: () => Date.now() + aheadMs };
      await (await RedisGuard.open(client, { clock })).run(held(5), count);
    };
    const runLists = async (): Promise<string[]> =>
      (await client.hkeys(mark)).filter((key) => key.startsWith('runs:'));
    const hourMs = 3_600_000;
    await runWithClock(0);
    const [first] = await runLists();
    // Only the clock of the server is used.
    await runWithClock(2 * hourMs);
    await runWithClock(-2 * hourMs);
    await runWithClock(0);
    expect(await runLists()).toHaveLength(4);
    const list = await client.hget(mark, first!);
    const [atMs, runs] = list!.split(' ');
    await client.hset(mark, first!, `${Number(atMs) - hourMs - 1_000} ${runs}`);
    await runWithClock(0);
    expect(await runLists()).toHaveLength(4);
    expect(await runLists()).not.toContain(first);
  });

  it('reads only a part of the runs of many guards at once', async () => {
    const mark = 'holdfast:mark:{r}';
    const old = Array.from({ length: 2_000 }, (_, i) => [`runs:${i}`, '1 1 1']);
    await client.hset(mark, Object.fromEntries(old));
    let left = await client.hlen(mark);
    for (let i = 0; i < 3; i++) {
      await (await RedisGuard.open(client)).run(held(5), count);
      const now = await client.hlen(mark);
      expect(now).toBeLessThan(left);
      expect(now).toBeGreaterThan(left - 200);
      left = now;
    }
  });

  it('refuses a client with a key prefix, which would separate the marks from the data', async () => {
    const prefixed = client.duplicate({ keyPrefix: 'shop:' });
    await expect(RedisGuard.open(prefixed)).rejects.toMatchObject({
      code: 'invalid-argument',
      message: expect.stringContaining('keyPrefix'),
    });
    prefixed.disconnect();
  });

  it('refuses another authority for every resource if one lock protects everything', async () => {
    const one = await RedisGuard.open(client, { lock: 'shop' });
    const write = (resource: string, token: number, authorityName: string): Promise<unknown> =>
      one.run(
        { lock: 'shop', token, authorityName },
        { resource, keys: [resource], commands: [['SET', resource, authorityName]] },
      );
    await write('a', 5, 'first');
    await expect(write('b', 9, 'second')).rejects.toMatchObject({ code: 'wrong-lock' });
    await write('a', 6, 'first');
    await write('b', 6, 'first');
  });

  it('refuses another authority for every permit of a semaphore', async () => {
    const permits = await RedisGuard.open(client, { kind: 'semaphore' });
    const show = (slot: number, authorityName: string): Promise<unknown> =>
      permits.run({ kind: 'semaphore', slot, authorityName, ...held(5) }, set(authorityName));
    await show(0, 'first');
    await expect(show(1, 'second')).rejects.toMatchObject({ code: 'wrong-lock' });
    await show(1, 'first');
    expect(await permits.mark('r', 1)).toBe(5);
    expect(await permits.mark('r', 2)).toBe(0);
    await expect(permits.mark('r')).rejects.toMatchObject({ code: 'invalid-argument' });
  });

  it('refuses an older holder for every resource if one lock protects everything', async () => {
    const one = await RedisGuard.open(client, { lock: 'shop' });
    const write = (resource: string) => ({
      resource,
      keys: [resource],
      commands: [['SET', resource, 'x']],
    });
    await one.run({ lock: 'shop', token: 9 }, write('a'));
    const stale = one.run({ lock: 'shop', token: 5 }, write('b'));
    await expect(stale).rejects.toMatchObject({ code: 'stale', details: { mark: 9 } });
    expect(await client.get('b')).toBeNull();
  });

  it('removes an expiry from all marks with the next run, also under the same token', async () => {
    const permits = await RedisGuard.open(client, { kind: 'semaphore', lock: 'pool' });
    const grant = { kind: 'semaphore', slot: 0, lock: 'pool', token: 5 } as const;
    await permits.run(grant, set('first'));
    const marks = await client.keys('holdfast:mark:*');
    expect(marks).toHaveLength(3);
    for (const mark of marks) await client.expire(mark, 1_000);
    await permits.run(grant, set('second'));
    expect(await Promise.all(marks.map((mark) => client.ttl(mark)))).toEqual([-1, -1, -1]);
  });

  it('refuses an older holder of a lock, also if only one of two guards names the lock', async () => {
    const named = await RedisGuard.open(client, { lock: 'r' });
    const write = { ...set('named'), resource: 'pages' };
    await named.run(held(6), write);
    await expect(guard.run(held(5), set('x'))).rejects.toMatchObject({ details: { mark: 6 } });
    await guard.run(held(8), set('default'));
    await expect(named.run(held(7), write)).rejects.toMatchObject({ details: { mark: 8 } });
    expect(await client.get('{r}')).toBe('default');
  });

  it('keeps the marks of a resource and of its lock in one slot of a cluster', async () => {
    const slots = new Set<string | undefined>();
    for (const kind of ['lock', 'semaphore'] as const) {
      const recorded = await RedisGuard.open(
        async ([command, ...words]) => {
          const keys = words.slice(2, 2 + Number(words[1])).map(String);
          // A cluster finds the slot by the text in the first braces.
          if (words.includes('SET')) for (const key of keys) slots.add(/{(.*?)}/.exec(key)?.[1]);
          return await client.call(String(command), ...words);
        },
        { kind },
      );
      await recorded.run({ ...held(5), ...(kind === 'semaphore' && { kind, slot: 3 }) }, set('x'));
      await client.flushall();
    }
    expect([...slots]).toEqual(['r']);
  });

  it('admits a single-use token once, also when 50 clients race', async () => {
    const runs = Array.from({ length: 50 }, (_, i) =>
      guard.run(held(7), set(String(i), 'single-use')),
    );
    const settled = await Promise.allSettled(runs);
    expect(settled.filter(({ status }) => status === 'fulfilled')).toHaveLength(1);
  });

  it('refuses earlier holders of a grant that another process has resumed', async () => {
    const resumed = { ...held(5), generation: 2 };
    await guard.run(held(5), set('first'));
    await guard.run(resumed, set('second', 'single-use'));
    await guard.run(resumed, set('again'));
    await expect(guard.run(resumed, set('x', 'single-use'))).rejects.toThrow('only once');
    for (const earlier of [held(5), { ...resumed, generation: 1 }]) {
      await expect(guard.run(earlier, set('x'))).rejects.toThrow('has resumed this grant');
    }
    await guard.run(held(6), set('next'));
  });

  it('refuses another lock, and another authority', async () => {
    await expect(guard.run({ lock: 'x', token: 9 }, set('x'))).rejects.toThrow('lock "r"');
    await guard.run({ ...held(6), authorityName: 'a' }, set('a'));
    const other = guard.run({ ...held(7), authorityName: 'b' }, set('b'));
    await expect(other).rejects.toMatchObject({ code: 'wrong-lock' });
    expect(await client.get('{r}')).toBe('a');
  });

  it('runs all commands, also binary ones, and returns their answers', async () => {
    const bytes = Buffer.from([0, 255, 10, 13]);
    const answers = await guard.run(held(1), {
      resource: 'r',
      keys: ['{r}', '{r}:n'],
      commands: [
        ['SET', '{r}', bytes],
        ['INCR', '{r}:n'],
        ['INCRBY', '{r}:n', '4'],
      ],
    });
    expect(answers).toEqual(['OK', 1, 5]);
    expect(await client.getBuffer('{r}')).toEqual(bytes);
  });

  it('reports the outcome as unknown when a command fails, and keeps the raised mark', async () => {
    await client.set('{r}', 'text');
    const failing = { resource: 'r', keys: ['{r}'], commands: [['INCR', '{r}']] };
    await expect(guard.run(held(5), failing)).rejects.toMatchObject({ outcome: 'unknown' });
    await expect(guard.run(held(4), set('stale'))).rejects.toMatchObject({ code: 'stale' });
  });

  it('works after the script cache was flushed', async () => {
    await guard.run(held(1), set('a'));
    await client.script('FLUSH');
    await guard.run(held(2), set('b'));
    expect(await client.get('{r}')).toBe('b');
  });

  it('keeps the mark without an expiry even when one was set on it', async () => {
    await guard.run(held(1), set('a'));
    await client.expire('holdfast:mark:{r}', 100);
    await guard.run(held(2), set('b'));
    expect(await client.ttl('holdfast:mark:{r}')).toBe(-1);
  });

  it.each(['shop:', Buffer.from('shop:')])(
    'refuses a key prefix of node-redis, too',
    async (keyPrefix) => {
      const prefixed = createClient({ url: server.url, keyPrefix });
      await expect(RedisGuard.open(prefixed)).rejects.toThrow('keyPrefix');
      const plain = await prefixed.duplicate({ keyPrefix: '' }).connect();
      await RedisGuard.open(plain).finally(() => plain.destroy());
    },
  );

  it('works through node-redis and through a bare function', async () => {
    const node = createClient({ url: server.url });
    await node.connect();
    try {
      const other = await RedisGuard.open(node);
      await other.run(held(5), set('node'));
      await expect(guard.run(held(4), set('x'))).rejects.toMatchObject({ code: 'stale' });
      const bare = await RedisGuard.open(([name, ...words]) => client.call(String(name), ...words));
      await bare.run(held(6), set('bare'));
      await expect(other.run(held(5), set('x'))).rejects.toMatchObject({ details: { mark: 6 } });
    } finally {
      node.destroy();
    }
  });

  it('refuses a Redis that may evict marks', async () => {
    await client.config('SET', 'maxmemory', '100mb');
    await client.config('SET', 'maxmemory-policy', 'allkeys-lru');
    try {
      await expect(RedisGuard.open(client)).rejects.toMatchObject({ code: 'resource-unsuitable' });
      await client.config('SET', 'maxmemory-policy', 'volatile-lru');
      await RedisGuard.open(client);
      // Dragonfly has a policy of its own.
      const dragonfly = async ([name, ...words]: (string | Buffer)[]): Promise<unknown> =>
        name === 'INFO'
          ? 'maxmemory:100\r\nmaxmemory_policy:eviction\r\n'
          : await client.call(String(name), ...words);
      await expect(RedisGuard.open(dragonfly)).rejects.toThrow('maxmemory-policy eviction');
    } finally {
      await client.config('SET', 'maxmemory-policy', 'noeviction');
      await client.config('SET', 'maxmemory', '0');
    }
  });

  it('refuses a client whose scripts admit every token', async () => {
    const liar = async (words: unknown[]): Promise<unknown> =>
      words[0] === 'INFO' ? 'maxmemory:0\r\n' : [1];
    await expect(RedisGuard.open(liar)).rejects.toThrow('admitted an older token');
  });

  it('refuses a command that the script cannot run, before it runs any', async () => {
    const push = (values: number): Promise<unknown> =>
      guard.run(held(1), {
        resource: 'r',
        keys: ['{r}', '{r}:list'],
        commands: [
          ['INCR', '{r}'],
          ['RPUSH', '{r}:list', ...Array.from({ length: values }, String)],
        ],
      });
    await expect(push(7_899)).rejects.toMatchObject({ code: 'invalid-argument' });
    expect(await client.exists('{r}')).toBe(0);
    expect(await push(7_898)).toEqual([1, 7_898]);
  });

  it('refuses an invented token of 2^52 if seals are required, and still admits real ones', async () => {
    const keys = sealKeySet([generateSealKey('k')]);
    const strict = await RedisGuard.open(client, {
      seal: { keys: lateKeys(keys).keys, required: true },
    });
    await expect(strict.run(held(2 ** 52), set('x'))).rejects.toMatchObject({
      code: 'token-unsealed',
    });
    const claims = { tenant: '', resource: 'r', holder: 'h', expiresAtMs: Date.now() + 60_000 };
    await strict.run(sealToken(keys, { ...claims, token: 3 }), set('sealed'));
    expect(await client.get('{r}')).toBe('sealed');
  });
});
