import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { text } from '../../../base/bytes.ts';
import { ManualClock } from '../../../base/clock.ts';
import { deferred } from '../../../base/deferred.ts';
import { Client } from '../../client.ts';
import { openMemoryKv } from '../../../kv/memory/kv.ts';
import { KvWrapper } from '../../../../test/suites/kv/kv-wrapper.ts';
import { JOINS_INITIAL, JOINS_MAX } from './join-limit.ts';

/** So long that no answer counts as slow on a busy machine. */
const LONG_TTL = '10m';

test('a burst of calls on a semaphore reads its permits in parts', async () => {
  await using engine = await openMemoryKv();
  const counting = new KvWrapper(engine);
  const reads = { now: 0, most: 0 };
  counting.range = async (request, options) => {
    if (!text(request.key).endsWith('permit/')) return await engine.range(request, options);
    reads.most = Math.max(reads.most, ++reads.now);
    await nextTurn();
    reads.now--;
    return await engine.range(request, options);
  };
  await using hf = new Client(counting, { ttl: LONG_TTL });
  const burst = () =>
    Promise.all(Array.from({ length: 3 * JOINS_MAX }, () => hf.semaphore('s', 500).acquire()));
  // The first burst raises the limit to its maximum.
  await burst();
  await burst();
  expect(reads.most).toBe(JOINS_MAX);
});

test('a burst of calls joins a line in parts and in order, also if some give up', async () => {
  await using engine = await openMemoryKv();
  const counting = new KvWrapper(engine);
  const joins = { now: 0, most: 0 };
  counting.txn = async (request, options) => {
    const count = request.failure ? 1 : 0;
    joins.now += count;
    joins.most = Math.max(joins.most, joins.now);
    await nextTurn();
    return await engine.txn(request, options).finally(() => {
      joins.now -= count;
    });
  };
  await using hf = new Client(counting, { ttl: LONG_TTL });
  const holder = await hf.lock('x').acquire();
  const [stop, never] = [new AbortController(), new AbortController()];
  const order: number[] = [];
  const numbers = Array.from({ length: 6 * JOINS_MAX }, (_, i) => i);
  const givesUp = (i: number): boolean => i >= JOINS_MAX && i % 2 === 1;
  const calls = numbers.map((i) => {
    const { signal } = givesUp(i) ? stop : never;
    return hf.lock('x').run(() => order.push(i), { signal });
  });
  const ended = Promise.allSettled(calls);
  stop.abort();
  const claims = async (): Promise<number> => (await hf.lock('x').inspect()).claims.length;
  const staying = numbers.filter((i) => !givesUp(i));
  await expect.poll(claims, { timeout: 30_000 }).toBe(staying.length + 1);
  await holder.release();
  await ended;
  expect(order).toEqual(staying);
  expect(joins.most).toBe(JOINS_MAX);
});

test.each([
  { answerMs: 0, calls: 6 * JOINS_MAX, most: JOINS_MAX },
  { answerMs: 31_000, calls: 8, most: JOINS_INITIAL },
])(
  'with answers after $answerMs ms, $most claims join at a time',
  async ({ answerMs, calls, most }) => {
    const clock = new ManualClock();
    await using engine = await openMemoryKv({ clock });
    const slow = new KvWrapper(engine);
    const joins = { now: 0, most: 0 };
    slow.txn = async (request, options) => {
      if (!request.failure) return await engine.txn(request, options);
      joins.most = Math.max(joins.most, ++joins.now);
      const answerAtMs = clock.now() + answerMs;
      await nextTurn();
      clock.advanceTo(Math.max(clock.now(), answerAtMs));
      return await engine.txn(request, options).finally(() => joins.now--);
    };
    await using hf = new Client(slow, { clock, ttl: '10m' });
    await Promise.all(Array.from({ length: calls }, () => hf.lock('x').run(() => {})));
    expect(joins.most).toBe(most);
  },
);

test.each(['an abort', 'a timeout'])(
  'waiters that give up after %s share their requests',
  async (how) => {
    const clock = new ManualClock();
    await using engine = await openMemoryKv({ clock });
    const counting = new KvWrapper(engine);
    await using holder = new Client(engine, { clock, holder: 'ann' });
    await using hf = new Client(counting, { clock });
    await holder.lock('x').acquire();
    const stop = new AbortController();
    const options = { signal: stop.signal, wait: '1s' } as const;
    const calls = Array.from({ length: 200 }, () =>
      hf
        .lock('x')
        .acquire(options)
        .catch((error) => error),
    );
    const claims = async (): Promise<number> => (await holder.lock('x').inspect()).claims.length;
    await expect.poll(claims, { timeout: 30_000 }).toBe(201);
    let requests = 0;
    counting.txn = (...given) => engine.txn(...given).finally(() => requests++);
    counting.range = (...given) => engine.range(...given).finally(() => requests++);

    if (how === 'an abort') stop.abort();
    else clock.advance(1_000);

    const details = how === 'an abort' ? {} : { holder: 'ann' };
    for (const error of await Promise.all(calls))
      expect(error).toMatchObject({ outcome: 'rejected', details });
    expect(requests).toBeLessThan(20);
    expect(await claims()).toBe(1);
  },
);

test('a call that gives up before it has sent anything does not wait for the authority', async () => {
  await using engine = await openMemoryKv();
  const silent = new KvWrapper(engine);
  await using hf = new Client(silent, {});
  await hf.session();
  const answer = deferred<void>();
  silent.txn = (...given) => answer.promise.then(() => engine.txn(...given));
  const first = hf.lock('x').acquire();
  const stop = new AbortController();
  const waiting = hf.lock('x').acquire({ signal: stop.signal });
  await nextTurn();

  stop.abort();

  await expect(waiting).rejects.toMatchObject({ code: 'cancelled', outcome: 'rejected' });
  answer.resolve();
  await first;
});

test('a claim tries the short request only if the last one found the line empty', async () => {
  await using engine = await openMemoryKv();
  const recording = new KvWrapper(engine);
  await using hf = new Client(recording, {});
  await using other = new Client(engine, {});
  await hf.session();
  const sent: string[] = [];
  recording.txn = (request, options) => {
    if (request.compare?.some(({ end }) => end)) sent.push(request.failure ? 'whole' : 'short');
    return engine.txn(request, options);
  };
  const giveUp = () =>
    hf
      .lock('x')
      .acquire({ wait: 0 })
      .catch(() => {});

  await hf.lock('x').run(() => {});
  expect(sent.splice(0)).toEqual(['short']);

  const held = await other.lock('x').acquire();
  await giveUp();
  await giveUp();
  expect(sent.splice(0)).toEqual(['short', 'whole', 'whole']);

  await held.release();
  await hf.lock('x').run(() => {});
  await hf.lock('x').run(() => {});
  expect(sent).toEqual(['whole', 'short']);
});
