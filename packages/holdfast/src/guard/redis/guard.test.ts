/** Tests the Redis guard on a real server, including retried and delayed commands. */

import { Redis as IoRedis } from 'ioredis';
import { createClient } from 'redis';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { useHandle } from '#support/guards/handle-error.ts';
import { markOf } from '#support/marks.ts';
import { grantOfStep, RULE_CASES } from '#support/rule-cases.ts';
import { installed } from '#support/servers/daemon.ts';
import { startProxy } from '#support/servers/proxy.ts';
import { type Redis, startRedis } from '#support/servers/redis.ts';
import { eventually } from '#support/waiting.ts';
import { ManualClock } from '../../base/clock.ts';
import { systemClock } from '../../base/node/system.ts';
import { connect, HoldfastError } from '../../index.ts';
import type { GrantData } from '../../model/grant.ts';
import type { RedisWord } from './client.ts';
import type { RedisRunOptions } from './guard.ts';
import { guardRedis, type RedisGuard } from './index.ts';

const held = (token: number) => ({ lock: 'r', token });

function runWith(
  guard: RedisGuard,
  grant: GrantData | string,
  { commands, ...options }: RedisRunOptions & { commands: RedisWord[][] },
): Promise<readonly unknown[]> {
  const lock = typeof grant === 'string' ? 'r' : String(grant.lock);
  return guard.withFence(grant, (redis) => redis.run(commands, options), { lock });
}

describe.skipIf(!installed('redis-server'))('the Redis guard on a real server (Debian)', () => {
  let server: Redis;
  let client: IoRedis;
  let guard: RedisGuard;

  beforeAll(async () => {
    server = await startRedis();
    client = new IoRedis(server.url, { lazyConnect: true });
    guard = await guardRedis(client);
  });
  beforeEach(async () => void (await client.flushall()));
  afterAll(async () => {
    client?.disconnect();
    await server?.stop();
  });

  const set = (value: string, rule: 'reusable' | 'single-use' = 'reusable') => ({
    rule,
    keys: ['{r}'],
    commands: [['SET', '{r}', value]],
  });

  it('rejects an older token, names the newer holder, and changes nothing', async () => {
    await runWith(guard, { lock: 'r', token: 34, holder: 'worker-2' }, set('new'));
    await expect(runWith(guard, held(33), set('stale'))).rejects.toThrow(
      /^Stale fencing token 33: this resource has already seen token 34 from a newer lock holder \(worker-2 at 20/,
    );
    expect(await client.get('{r}')).toBe('new');
    expect(await markOf(guard.fence)).toBe(34);
    expect(await markOf(guard.fence, { lock: 'other' })).toBe(0);
  });

  it('has an unknown outcome if another call in the callback is rejected', async () => {
    const inner = new HoldfastError('unavailable', 'The connection was reset.');
    const call = guard.withFence(held(1), () => Promise.reject(inner), { lock: 'r' });
    await expect(call).rejects.toMatchObject({ code: 'unavailable', outcome: 'unknown' });
  });

  describe.each(['ioredis', 'node-redis'])('when the connection of %s goes silent', (name) => {
    /** Only the guard's clock is manual, so the lock keeps being renewed. */
    async function setUp() {
      const proxy = await startProxy(Number(new URL(server.url).port));
      const url = `redis://127.0.0.1:${proxy.port}`;
      const own = name === 'ioredis' ? new IoRedis(url) : await createClient({ url }).connect();
      const locks = await connect('memory:');
      onTestFinished(async () => {
        if (own instanceof IoRedis) own.disconnect();
        else own.destroy();
        await Promise.all([locks.close(), proxy.close()]);
      });
      const clock = new ManualClock();
      const waitInVain = async (): Promise<void> => {
        await eventually(() => proxy.swallowedBytes > 0, 'the request');
        clock.advance(10_000);
      };
      return {
        own,
        clock,
        proxy,
        locks,
        waitInVain,
        guard: await guardRedis(own, { locks, clock }),
      };
    }

    it('`withLock` gives up its lock if the token check times out', async () => {
      const { proxy, locks, guard, waitInVain } = await setUp();
      proxy.silence();
      const call = expect(guard.withLock('r', () => {})).rejects;
      await Promise.all([
        call.toMatchObject({ code: 'unavailable', outcome: 'rejected' }),
        waitInVain(),
      ]);
      expect(await locks.tryWithLock('r', () => {})).toMatchObject({ ran: true });
    });

    it('a queue of `withLock` calls fails after one timeout', async () => {
      const { proxy, guard, waitInVain } = await setUp();
      proxy.silence();
      const call = () => guard.withLock('r', () => {}).catch(({ code }) => code);
      const calls = Promise.all([call(), call(), call()]);
      await waitInVain();
      expect(await calls).toEqual(Array(3).fill('unavailable'));
    });

    it('`guardRedis` fails instead of hanging', async () => {
      const { own, clock, proxy, waitInVain } = await setUp();
      proxy.silence();
      const opening = expect(guardRedis(own, { clock })).rejects;
      await Promise.all([opening.toMatchObject({ code: 'unavailable' }), waitInVain()]);
    });

    it('a burst of writes fails after one timeout, and the lock is released', async () => {
      const { proxy, locks, guard, waitInVain } = await setUp();
      const call = guard.withLock('r', (redis) => {
        proxy.silence();
        const write = () => redis.run([['INCR', '{r}']]).catch(({ outcome }) => outcome);
        return Promise.all(Array.from({ length: 1_000 }, write));
      });
      await waitInVain();
      const outcomes = await call;
      expect([outcomes[0], outcomes.at(-1)]).toEqual(['unknown', 'rejected']);
      expect(await locks.tryWithLock('r', () => {})).toMatchObject({ ran: true });
    });
  });

  it('sends requests again ten seconds after one was lost', async () => {
    const clock = new ManualClock();
    const lost = Promise.withResolvers<void>();
    let isLosing = false;
    const send = ([name, ...words]: RedisWord[]) =>
      isLosing ? new Promise(() => lost.resolve()) : client.call(String(name), ...words);
    const lossy = await guardRedis(send, { clock });
    isLosing = true;
    const first = expect(lossy.fence(held(1))).rejects.toThrow('no response');
    await lost.promise;
    isLosing = false;
    clock.advance(10_000);
    await first;
    await expect(lossy.fence(held(1))).rejects.toThrow("wasn't sent");
    await lossy.fence({ lock: 'other', token: 1 });
    clock.advance(10_000);
    await lossy.fence(held(1));
  });

  it('rejects a mistyped rule, which would otherwise let a token be reused', async () => {
    const ticket = set('sold', 'single_use' as never);
    await expect(runWith(guard, held(5), ticket)).rejects.toMatchObject({
      code: 'invalid-argument',
    });
    expect(await client.get('{r}')).toBeNull();
  });

  it('compares tokens numerically and exactly, up to the maximum token', async () => {
    await runWith(guard, held(9), set('a'));
    await runWith(guard, held(10), set('b'));
    await expect(runWith(guard, held(9), set('c'))).rejects.toMatchObject({ code: 'stale-token' });
    await runWith(guard, held(Number.MAX_SAFE_INTEGER - 1), set('d'));
    await expect(runWith(guard, held(Number.MAX_SAFE_INTEGER - 2), set('e'))).rejects.toMatchObject(
      {
        code: 'stale-token',
        details: { mark: Number.MAX_SAFE_INTEGER - 1 },
      },
    );
    await runWith(guard, held(Number.MAX_SAFE_INTEGER), set('f'));
    await expect(runWith(guard, held(2 ** 53), set('g'))).rejects.toMatchObject({
      code: 'invalid-token',
    });
    expect(await markOf(guard.fence)).toBe(Number.MAX_SAFE_INTEGER);
  });

  it("isn't affected if the command list is modified after `run` was called", async () => {
    const [commands, keys] = [[['SET', '{r}', 'paid']], ['{r}']];
    const run = guard.withFence(
      held(7),
      (redis) => {
        const answers = redis.run(commands, { keys });
        commands[0]!.length = 0;
        commands.length = 0;
        keys.length = 0;
        return answers;
      },
      { lock: 'r' },
    );
    expect(await run).toEqual(['OK']);
    expect(await client.get('{r}')).toBe('paid');
  });

  it("doesn't report success when its script was only queued in an open MULTI", async () => {
    const entering = guard.withFence(
      held(7),
      async (redis) => {
        await client.multi({ pipeline: false });
        await redis.run(set('queued').commands);
      },
      { lock: 'r' },
    );
    const [run] = await Promise.allSettled([entering]);
    await client.call('DISCARD');
    expect(run).toMatchObject({ reason: { code: 'unavailable', outcome: 'unknown' } });
    expect(await client.get('{r}')).toBe(null);
  });

  it('reports a command that Redis rejects as a permanent error', async () => {
    const run = (...commands: string[][]) => runWith(guard, held(7), { keys: ['{r}'], commands });
    await expect(run(['SET', '{r}', 'text'], ['INCR', '{r}'])).rejects.toMatchObject({
      code: 'invalid-argument',
      outcome: 'unknown',
      message: expect.stringMatching(/command 2 after applying the commands before it.*integer/),
    });
    await expect(run(['SETT', '{r}', 'x'])).rejects.toMatchObject({
      code: 'invalid-argument',
    });
    expect(await run(['GET', '{r}missing'], ['GET', '{r}'])).toEqual([null, 'text']);
  });

  it('reports a full Redis as exhausted, and changes nothing', async () => {
    await guard.fence(held(7));
    await client.call('CONFIG', 'SET', 'maxmemory', '1');
    try {
      const refusal = { code: 'resource-exhausted', outcome: 'unknown' };
      await expect(runWith(guard, held(7), set('more'))).rejects.toMatchObject(refusal);
    } finally {
      await client.call('CONFIG', 'SET', 'maxmemory', '0');
    }
    expect(await client.get('{r}')).toBeNull();
  });

  it('runs 50,000 commands in one call', async () => {
    const commands = Array.from({ length: 50_000 }, () => ['INCR', '{r}']);
    await runWith(guard, held(7), { keys: ['{r}'], commands });
    expect(await client.get('{r}')).toBe('50000');
  });

  it('reports a disconnected client as unavailable', async () => {
    const opening = guardRedis(() => Promise.reject(new Error('The client is closed')));
    await expect(opening).rejects.toMatchObject({ code: 'unavailable', outcome: 'rejected' });
  });

  it('rejects a nested array as an argument, because its items could run as a command', async () => {
    await client.set('{r}other', 'kept');
    for (const command of [['SET', '{r}', ['x', '2', 'DEL', '{r}other']], 'PING']) {
      const run = runWith(guard, held(5), {
        keys: ['{r}'],
        commands: [command as never],
      });
      await expect(run).rejects.toMatchObject({ code: 'invalid-argument' });
    }
    expect(await client.get('{r}other')).toBe('kept');
  });

  it('executes commands once if the client retries after a lost response', async () => {
    const repeating = await guardRedis(async ([command, ...words]) => {
      const send = () => client.call(String(command), ...words);
      if (words.includes('INCR')) await send();
      return await send();
    });
    for (const rule of ['reusable', 'single-use'] as const) {
      const effect = {
        rule,
        keys: [`{${rule}}`],
        commands: [['INCR', `{${rule}}`]],
      };
      const run = runWith(repeating, { lock: rule, token: 5 }, effect);
      await expect(run).rejects.toMatchObject({ code: 'unavailable', outcome: 'unknown' });
      expect(await client.get(`{${rule}}`)).toBe('1');
    }
  });

  const count = { keys: ['{r}'], commands: [['INCR', '{r}']] };

  it('executes 100 concurrent `run` calls once each, even if the client sends all of them twice', async () => {
    const repeating = await guardRedis(async ([command, ...words]) => {
      const send = () => client.call(String(command), ...words);
      if (words.includes('INCR')) await send();
      return await send();
    });
    const runs = Array.from({ length: 100 }, () => runWith(repeating, held(5), count));
    for (const ended of await Promise.allSettled(runs)) {
      expect(ended).toMatchObject({ status: 'rejected', reason: { outcome: 'unknown' } });
    }
    expect(await client.get('{r}')).toBe('100');
  });

  it('detects a resent `run` call, even after another guard has made 100 calls', async () => {
    const repeating = await guardRedis(async ([command, ...words]) => {
      const send = () => client.call(String(command), ...words);
      if (words.includes('INCR')) {
        await send();
        await Promise.all(Array.from({ length: 100 }, () => runWith(guard, held(5), count)));
      }
      return await send();
    });
    await expect(runWith(repeating, held(5), count)).rejects.toMatchObject({ outcome: 'unknown' });
    expect(await client.get('{r}')).toBe('101');
  });

  /**
   * Opens a guard whose client records each run, so that a test can deliver a delayed duplicate.
   */
  const openRecorded = async (failing = 0) => {
    const copies: (() => Promise<unknown>)[] = [];
    const recorded = await guardRedis(async ([command, ...words]) => {
      const send = () => client.call(String(command), ...words);
      if (words.includes('SET') && copies.push(send) <= failing) throw new Error('lost');
      return await send();
    });
    return { recorded, copies };
  };

  it('rejects a delayed duplicate of a `run` call, no matter how many calls came after it', async () => {
    const { recorded, copies } = await openRecorded();
    for (let i = 0; i < 100; i++) await runWith(recorded, held(5), set(String(i)));
    for (const arrive of copies) expect(await arrive()).toEqual([3]);
    expect(await client.get('{r}')).toBe('99');
    expect(await client.hvals('holdfast:mark:{r}')).toContainEqual(
      expect.stringMatching(/^\d+ 100 100$/),
    );
  });

  it('rejects a `run` call that the client gave up on if it arrives after a later call', async () => {
    const { recorded, copies } = await openRecorded(1);
    const lost = runWith(recorded, held(5), set('lost'));
    await expect(lost).rejects.toMatchObject({ outcome: 'unknown' });
    await runWith(recorded, held(5), set('later'));
    expect(await copies[0]!()).toEqual([3]);
    expect(await client.get('{r}')).toBe('later');
  });

  it('still executes a delayed `run` call after later calls have overtaken it', async () => {
    let release = (): void => {};
    const delayed = new Promise<void>((resolve) => {
      release = resolve;
    });
    const slow = await guardRedis(async ([command, ...words]) => {
      if (words.includes('first')) await delayed;
      return await client.call(String(command), ...words);
    });
    const first = runWith(slow, held(5), set('first'));
    const later = Array.from({ length: 31 }, () => runWith(slow, held(5), set('later')));
    await Promise.all(later);
    release();
    expect(await first).toEqual(['OK']);
  });

  it('prunes the deduplication records of guards that have been idle for more than an hour', async () => {
    const mark = 'holdfast:mark:{r}';
    const runWithClock = async (aheadMs: number): Promise<void> => {
      const clock = { ...systemClock, wall: () => Date.now() + aheadMs };
      await runWith(await guardRedis(client, { clock }), held(5), count);
    };
    const runLists = async (): Promise<string[]> =>
      (await client.hkeys(mark)).filter((key) => key.startsWith('runs:'));
    const hourMs = 3_600_000;
    await runWithClock(0);
    const [first] = await runLists();
    // Pruning only depends on the server's clock.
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

  it('prunes a large number of deduplication records a few at a time', async () => {
    const mark = 'holdfast:mark:{r}';
    const old = Array.from({ length: 2_000 }, (_, i) => [`runs:${i}`, '1 1 1']);
    await client.hset(mark, Object.fromEntries(old));
    let left = await client.hlen(mark);
    for (let i = 0; i < 3; i++) {
      await runWith(await guardRedis(client), held(5), count);
      const now = await client.hlen(mark);
      expect(now).toBeLessThan(left);
      expect(now).toBeGreaterThan(left - 200);
      left = now;
    }
  });

  it("applies each client's key prefix to both the marks and the commands' keys", async () => {
    const io = client.duplicate({ keyPrefix: 'io:' });
    const node = await createClient({ url: server.url, keyPrefix: Buffer.from('node:') }).connect();
    const commands = [['MSET', 'a', 'b', 'b', 'a'], ['PING'], ['MGET', 'a', 'b']];
    try {
      for (const [prefixed, token] of [
        [io, 9],
        [node, 5],
      ] as const) {
        const answers = await runWith(await guardRedis(prefixed), held(token), { commands });
        expect(answers).toEqual(['OK', 'PONG', ['b', 'a']]);
      }
      expect((await client.keys('*')).sort()).toEqual(
        ['io:', 'node:'].flatMap((prefix) =>
          ['a', 'b', 'holdfast:mark:{r}'].map((key) => prefix + key),
        ),
      );
      const ambiguous = { commands: [['ZUNIONSTORE', 'sum', '1', '1']] };
      await expect(runWith(await guardRedis(io), held(9), ambiguous)).rejects.toThrow('keyPrefix');
    } finally {
      io.disconnect();
      node.destroy();
    }
  });

  it('pins one backend ID for all locks', async () => {
    await guard.fence({ lock: 'a', token: 5, backendId: 'first' });
    await expect(guard.fence({ lock: 'b', token: 9, backendId: 'second' })).rejects.toMatchObject({
      code: 'backend-mismatch',
    });
    await guard.fence({ lock: 'b', token: 6, backendId: 'first' });
  });

  it.each(RULE_CASES)('$name', async ({ floor, steps }) => {
    if (floor) await client.hset('holdfast:mark:{.holdfast/guard}', 'floor', floor);
    const shared = await guardRedis(client, { kind: 'read-write-lock' });
    const results: string[] = [];
    for (const step of steps) {
      const [{ access }, grant] = [step, grantOfStep('r', step)];
      const effect =
        access === 'read' || access === 'fence' ? { commands: [['GET', '{r}']] } : set('x', access);
      results.push(
        await runWith(shared, grant, effect).then(
          () => 'admitted',
          ({ code }) => code,
        ),
      );
    }
    expect(results).toEqual(steps.map(({ expected }) => expected));
  });

  it("doesn't let a reader write", async () => {
    const kind = 'read-write-lock';
    const write = runWith(
      await guardRedis(client, { kind }),
      { ...held(5), kind, mode: 'read' },
      set('x'),
    );
    await expect(write).rejects.toThrow('only allows reading');
  });

  it('still rejects an old token after pruning its high-water mark', async () => {
    const clock = new ManualClock({ wallMs: Date.now() });
    const { fence } = await guardRedis(client, { markRetention: '4s', clock });
    for (const [lock, token] of Object.entries({ busy: 3, idle: 9, lower: 7, invented: 2 ** 52 }))
      await fence({ lock, token });
    clock.advance(3_000);
    await fence({ lock: 'busy', token: 3 });
    clock.advance(3_000);
    await fence({ lock: 'other', token: 20 });
    expect(await client.exists('holdfast:mark:{idle}', 'holdfast:mark:{lower}')).toBe(0);
    await expect(guard.fence({ lock: 'idle', token: 8 })).rejects.toMatchObject({
      code: 'token-too-old',
      details: { mark: 9 },
    });
    await fence({ lock: 'busy', token: 3 });
    await fence({ lock: 'idle', token: 10 });
  });

  it("doesn't prune a high-water mark that's used by a guard without `markRetention`", async () => {
    const clock = new ManualClock({ wallMs: Date.now() });
    const { fence } = await guardRedis(client, { markRetention: '4s', clock });
    await fence(held(5));
    await guard.fence(held(5));
    clock.advance(6_000);
    await fence({ lock: 'other', token: 20 });
    expect(await runWith(guard, held(5), set('a'))).toEqual(['OK']);
  });

  it('rejects a timed-out write that arrives after the next read', async () => {
    let late: (() => Promise<unknown>) | undefined;
    const slow = await guardRedis(
      async ([name, ...words]) => {
        const send = () => client.call(String(name), words);
        if (late || !words.includes('INCRBY')) return send();
        late = send;
        throw new Error('Command timed out');
      },
      { lock: 'r' },
    );
    await slow.withFence(held(5), async (redis) => {
      await redis.run([['INCRBY', 'n', 100]]).catch(() => {});
      expect(await redis.run([['GET', 'n']])).toEqual([null]);
      await late!();
      await redis.run([['INCRBY', 'n', 100]]);
    });
    expect(await client.get('n')).toBe('100');
  });

  it('stops trying to fence after `waitTimeout`', async () => {
    let hangs = false;
    const silent = await guardRedis(([name, ...words]) =>
      hangs ? new Promise(() => {}) : client.call(String(name), words),
    );
    hangs = true;
    const entry = silent.withFence(held(5), () => {}, { lock: 'r', waitTimeout: '1s' });
    await expect(entry).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'rejected' });
  });

  it("rejects a second backend's grant, even for a different permit of a semaphore", async () => {
    const permits = await guardRedis(client, { kind: 'semaphore' });
    const show = (slot: number, backendId: string): Promise<unknown> =>
      runWith(permits, { kind: 'semaphore', slot, backendId, ...held(5) }, set(backendId));
    await show(0, 'first');
    await expect(show(1, 'second')).rejects.toMatchObject({ code: 'backend-mismatch' });
    await show(1, 'first');
    expect(await markOf(permits.fence, { kind: 'semaphore', slot: 1 })).toBe(5);
    expect(await markOf(permits.fence, { kind: 'semaphore', slot: 2 })).toBe(0);
  });

  it('rejects `run` under a grant for several locks once any of them has a newer holder', async () => {
    const late = useHandle(
      guard,
      { lock: ['a', 'b'], token: 5 },
      async (redis) => {
        await guard.fence({ lock: 'b', token: 9 });
        await redis.run([['SET', 'x', 'late']]);
      },
      { lock: 'a' },
    );
    await expect(late).rejects.toMatchObject({
      code: 'stale-token',
      outcome: 'rejected',
      details: { mark: 9 },
    });
    expect(await client.get('x')).toBeNull();
  });

  it('removes any expiry from a high-water mark on the next `run`, even with the same token', async () => {
    const permits = await guardRedis(client, { kind: 'semaphore', lock: 'pool' });
    const grant = {
      kind: 'semaphore',
      slot: 0,
      lock: 'pool',
      token: 5,
      backendId: 'a',
    } as const;
    await runWith(permits, grant, set('first'));
    const marks = await client.keys('holdfast:mark:*');
    expect(marks).toHaveLength(2);
    for (const mark of marks) await client.expire(mark, 1_000);
    await runWith(permits, grant, set('second'));
    expect(await Promise.all(marks.map((mark) => client.ttl(mark)))).toEqual([-1, -1]);
  });

  it("shares a lock's high-water mark between guards with and without the `lock` option", async () => {
    const named = await guardRedis(client, { lock: 'r' });
    const write = set('named');
    await runWith(named, held(6), write);
    await expect(runWith(guard, held(5), set('x'))).rejects.toMatchObject({ details: { mark: 6 } });
    await runWith(guard, held(8), set('default'));
    await expect(runWith(named, held(7), write)).rejects.toMatchObject({ details: { mark: 8 } });
    expect(await client.get('{r}')).toBe('default');
  });

  it('works in a cluster, where a script uses the keys of one slot', async () => {
    await using node = await startRedis({ cluster: true });
    const member = new IoRedis(node.url);
    try {
      await member.cluster(
        'ADDSLOTS',
        Array.from({ length: 16_384 }, (_, slot) => slot),
      );
      await expect.poll(() => member.cluster('INFO'), { timeout: 10_000 }).toContain('state:ok');
      for (const kind of ['lock', 'semaphore'] as const) {
        const clustered = await guardRedis(member, { kind });
        const write = (token: number, backendId: string) =>
          runWith(
            clustered,
            { ...held(token), backendId, ...(kind === 'semaphore' && { kind, slot: 3 }) },
            set('x'),
          );
        await write(5, 'a');
        await expect(write(4, 'a')).rejects.toMatchObject({ code: 'stale-token' });
        await expect(write(6, 'b')).rejects.toMatchObject({ code: 'backend-mismatch' });
      }
      await expect(guardRedis(member, { markRetention: '1d' })).rejects.toThrow(
        "isn't supported on a Redis cluster",
      );
    } finally {
      member.disconnect();
    }
  });

  it('accepts a single-use token once, even when 50 clients race', async () => {
    const runs = Array.from({ length: 50 }, (_, i) =>
      runWith(guard, held(7), set(String(i), 'single-use')),
    );
    const settled = await Promise.allSettled(runs);
    expect(settled.filter(({ status }) => status === 'fulfilled')).toHaveLength(1);
  });

  it('rejects another lock, and another backend', async () => {
    await expect(guard.withFence({ lock: 'x', token: 9 }, () => {}, { lock: 'r' })).rejects.toThrow(
      'lock "r"',
    );
    await expect(guard.withFence(held(9), () => {})).rejects.toThrow('say which lock the callback');
    await runWith(guard, { ...held(6), backendId: 'a' }, set('a'));
    const other = runWith(guard, { ...held(7), backendId: 'b' }, set('b'));
    await expect(other).rejects.toMatchObject({ code: 'backend-mismatch' });
    expect(await client.get('{r}')).toBe('a');
  });

  it('runs all commands, including binary ones, and returns their replies', async () => {
    const bytes = Buffer.from([0, 255, 10, 13]);
    const answers = await runWith(guard, held(1), {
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

  it('reports an unknown outcome when a command fails, and keeps the advanced high-water mark', async () => {
    await client.set('{r}', 'text');
    const failing = { keys: ['{r}'], commands: [['INCR', '{r}']] };
    await expect(runWith(guard, held(5), failing)).rejects.toMatchObject({ outcome: 'unknown' });
    await expect(runWith(guard, held(4), set('stale'))).rejects.toMatchObject({
      code: 'stale-token',
    });
  });

  it('works after the script cache was flushed', async () => {
    await runWith(guard, held(1), set('a'));
    await client.script('FLUSH');
    await runWith(guard, held(2), set('b'));
    expect(await client.get('{r}')).toBe('b');
  });

  it('never lets a high-water mark expire, even if someone sets an expiry on it', async () => {
    await runWith(guard, held(1), set('a'));
    await client.expire('holdfast:mark:{r}', 100);
    await runWith(guard, held(2), set('b'));
    expect(await client.ttl('holdfast:mark:{r}')).toBe(-1);
  });

  it("rejects a key prefix if the user isn't allowed to run COMMAND GETKEYS", async () => {
    await server.command('ACL', 'SETUSER', ...'app on >secret ~* +@all -command'.split(' '));
    const prefixed = client.duplicate({ keyPrefix: 'shop:', username: 'app', password: 'secret' });
    await expect(guardRedis(prefixed).finally(() => prefixed.disconnect())).rejects.toMatchObject({
      code: 'unsupported',
      message: expect.stringContaining('COMMAND GETKEYS'),
    });
  });

  it('works through node-redis and through a bare function', async () => {
    const node = createClient({ url: server.url });
    await node.connect();
    try {
      const other = await guardRedis(node);
      await runWith(other, held(5), set('node'));
      await expect(runWith(guard, held(4), set('x'))).rejects.toMatchObject({
        code: 'stale-token',
      });
      const bare = await guardRedis(([name, ...words]) => client.call(String(name), ...words));
      await runWith(bare, held(6), set('bare'));
      await expect(runWith(other, held(5), set('x'))).rejects.toMatchObject({
        details: { mark: 6 },
      });
    } finally {
      node.destroy();
    }
  });

  it('rejects a Redis that may evict marks', async () => {
    await client.config('SET', 'maxmemory', '100mb');
    await client.config('SET', 'maxmemory-policy', 'allkeys-lru');
    try {
      await expect(guardRedis(client)).rejects.toMatchObject({ code: 'unsupported' });
      await client.config('SET', 'maxmemory-policy', 'volatile-lru');
      await guardRedis(client);
      // Dragonfly has its own eviction policy.
      const dragonfly = async ([name, ...words]: (string | Buffer)[]): Promise<unknown> =>
        name === 'INFO'
          ? 'maxmemory:100\r\nmaxmemory_policy:eviction\r\n'
          : await client.call(String(name), ...words);
      await expect(guardRedis(dragonfly)).rejects.toThrow('maxmemory-policy eviction');
    } finally {
      await client.config('SET', 'maxmemory-policy', 'noeviction');
      await client.config('SET', 'maxmemory', '0');
    }
  });

  it('rejects a broken client whose scripts accept every token', async () => {
    const liar = async (words: unknown[]): Promise<unknown> =>
      words[0] === 'INFO' ? 'maxmemory:0\r\n' : [1];
    await expect(guardRedis(liar)).rejects.toThrow('accepted an older token');
  });

  it("rejects a command that the script can't run before running any of the others", async () => {
    const push = (values: number): Promise<unknown> =>
      runWith(guard, held(1), {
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
});
