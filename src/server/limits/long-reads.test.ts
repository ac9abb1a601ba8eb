import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { utf8 } from '../../base/bytes.ts';
import { type Clock, ManualClock } from '../../base/clock.ts';
import type { QueueKey } from '../../base/collections/round-robin.ts';
import type { Engine } from '../../engine/contract.ts';
import type { RangeRequest, RangeResult } from '../../model/transaction.ts';
import type { Call } from '../call.ts';
import { LongReads } from './long-reads.ts';

const RESPONSE: RangeResult = { header: { revision: 1, era: 0 }, kvs: [], more: false, count: 0 };

const QUEUE_KEY = { group: '', member: {} };
const { signal } = new AbortController();

/** Each range has as many keys as its first key says, and ends when the test calls `end`. */
class SlowEngine {
  readonly begun: string[] = [];
  readonly end: (() => void)[] = [];

  readonly synchronous = {
    range: ({ key, countOnly }: RangeRequest) => {
      const count = Number(Buffer.from(key).toString());
      return countOnly || count <= 1_000 ? { ...RESPONSE, count } : undefined;
    },
  };

  async range({ key }: RangeRequest): Promise<RangeResult> {
    this.begun.push(Buffer.from(key).toString());
    await new Promise<void>((resolve) => this.end.push(resolve));
    return RESPONSE;
  }
}

function reader(
  clock: Clock = new ManualClock(),
  isSlow = false,
): {
  engine: SlowEngine;
  held: number[];
  read: (keys: number) => unknown;
} {
  const engine = new SlowEngine();
  const held: number[] = [];
  const countAnswerBytes = (bytes: number): unknown => held.push(bytes);
  const call = { queueKey: QUEUE_KEY, signal, countAnswerBytes } as unknown as Call;
  const reads = new LongReads({ clock, hasManyUnread: () => isSlow });
  const read = (keys: number): unknown =>
    reads.range(engine as unknown as Engine, { key: utf8(String(keys)), end: utf8('~') }, call);
  return { engine, held, read };
}

test('a read that waited is authorized again when it begins', async () => {
  const engine = new SlowEngine();
  const call = { queueKey: QUEUE_KEY, signal, countAnswerBytes: () => {} } as unknown as Call;
  let isAllowed = true;
  const reads = new LongReads({
    clock: new ManualClock(),
    hasManyUnread: () => false,
    authorize: () => {
      if (!isAllowed) throw new Error('permission denied');
    },
  });
  const read = (keys: string): unknown =>
    reads.range(engine as unknown as Engine, { key: utf8(keys), end: utf8('~') }, call);
  void read('50000');
  const second = read('40000');
  await nextTurn();
  isAllowed = false;
  engine.end[0]!();
  await expect(second).rejects.toThrow('permission denied');
  expect(engine.begun).toEqual(['50000']);
});

test('long reads run one after another, the shortest first', async () => {
  const clock = new ManualClock();
  const { engine, read } = reader(clock);
  for (const keys of [50_000, 40_000, 30_000, 20_000]) void read(keys);
  for (let i = 0; i < 4; i++) {
    await nextTurn();
    expect(engine.begun).toHaveLength(i + 1);
    engine.end[i]!();
    await nextTurn();
    clock.advance(1);
  }
  expect(engine.begun).toEqual(['50000', '20000', '30000', '40000']);
});

test('shorter reads do not delay a long read for ever', async () => {
  const clock = new ManualClock();
  const { engine, read } = reader(clock);
  for (const keys of [50_000, 40_000]) void read(keys);
  await nextTurn();
  clock.advance(3_000);
  void read(20_000);
  engine.end[0]!();
  await nextTurn();
  clock.advance(9_000);
  await nextTurn();
  expect(engine.begun).toEqual(['50000', '40000']);
});

test.each([
  ['another client', 'other'],
  ['another connection of the same client', 'busy'],
])('after a long read, a read of %s comes first', async (_name, group) => {
  const clock = new ManualClock();
  const engine = new SlowEngine();
  const reads = new LongReads({ clock, hasManyUnread: () => false });
  const read = (queueKey: QueueKey, keys: string): unknown =>
    reads.range(engine as unknown as Engine, { key: utf8(keys), end: utf8('~') }, {
      queueKey,
      signal,
      countAnswerBytes: () => {},
    } as unknown as Call);
  const busy = { group: 'busy', member: {} };
  for (let i = 0; i < 10; i++) void read(busy, '2000');
  await nextTurn();
  clock.advance(1_000);
  void read({ group, member: {} }, '50000');
  engine.end[0]!();
  await nextTurn();
  expect(engine.begun).toEqual(['2000', '50000']);
});

test('a read whose client leaves while it waits never begins, and is forgotten', async () => {
  const engine = new SlowEngine();
  const reads = new LongReads({ clock: new ManualClock(), hasManyUnread: () => false });
  const client = new AbortController();
  const call = {
    queueKey: QUEUE_KEY,
    signal: client.signal,
    countAnswerBytes: () => {},
  } as unknown as Call;
  const range = (keys: string): unknown =>
    reads.range(engine as unknown as Engine, { key: utf8(keys), end: utf8('~') }, call);
  void range('50000');
  const waiting = range('40000');
  client.abort();
  await expect(waiting).rejects.toMatchObject({ code: 'cancelled', outcome: 'rejected' });
  engine.end[0]!();
  await nextTurn();
  expect(engine.begun).toEqual(['50000']);
});

test('the memory of a long response is counted before it is read', () => {
  const { held, read } = reader();
  void read(50_000);
  void read(40_000);
  expect(held.every((bytes) => bytes > 10_000_000)).toBe(true);
  expect(held).toHaveLength(2);
});

test('only one response is read at a time, because its size is not known before', async () => {
  const { engine, read } = reader();
  for (let i = 0; i < 10; i++) void read(1_001);
  for (let begun = 1; begun <= 10; begun++) {
    await nextTurn();
    expect(engine.begun).toHaveLength(begun);
    engine.end[begun - 1]!();
  }
});

test('long reads pause while clients leave many responses unread', async () => {
  const clock = new ManualClock();
  const { engine, read } = reader(clock, true);
  for (const keys of [50_000, 40_000]) void read(keys);
  await nextTurn();
  clock.advance(10);
  engine.end[0]!();
  await nextTurn();
  clock.advance(89);
  await nextTurn();
  expect(engine.begun).toEqual(['50000']);
  clock.advance(1);
  await nextTurn();
  expect(engine.begun).toEqual(['50000', '40000']);
});

test('a read of an earlier revision is a long read, even of a single key', async () => {
  const engine = new SlowEngine();
  const held: number[] = [];
  const countAnswerBytes = (bytes: number): unknown => held.push(bytes);
  const call = { queueKey: QUEUE_KEY, signal, countAnswerBytes } as unknown as Call;
  const reads = new LongReads({ clock: new ManualClock(), hasManyUnread: () => false });
  const past = { key: utf8('50000'), limit: 1, revision: 7 };
  for (const end of [undefined, utf8('~')]) {
    void reads.range(engine as unknown as Engine, { ...past, end }, call);
  }
  await nextTurn();
  expect(engine.begun).toHaveLength(1);
  expect(held.every((bytes) => bytes > 3_000_000)).toBe(true);
  expect(held).toHaveLength(2);
});

test('a group that leaves its responses unread gets one a second, and others pass it', async () => {
  const [engine, clock] = [new SlowEngine(), new ManualClock()];
  const unread = new Map([['slow', 2 ** 30]]);
  const answerBytesOf = (group: string): number => unread.get(group) ?? 0;
  const reads = new LongReads({ clock, hasManyUnread: () => false, answerBytesOf });
  const read = (group: string, keys: string): void => {
    const call = { queueKey: { group, member: {} }, signal, countAnswerBytes: () => {} };
    const request = { key: utf8(keys), end: utf8('~') };
    void reads.range(engine as unknown as Engine, request, call as unknown as Call);
  };
  const endAndWait = async (ms: number): Promise<string | undefined> => {
    await nextTurn();
    engine.end.at(-1)!();
    await nextTurn();
    clock.advance(ms);
    await nextTurn();
    return engine.begun.at(-1);
  };
  for (const keys of ['5000', '5001', '5002']) read('slow', keys);
  read('other', '9000');
  expect(await endAndWait(0)).toBe('9000');
  expect(await endAndWait(900)).toBe('9000');
  expect(await endAndWait(200)).toBe('5001');
  expect(await endAndWait(100)).toBe('5001');
  read('slow', '2000');
  expect(await endAndWait(0)).toBe('2000');
  unread.clear();
  expect(await endAndWait(25)).toBe('5002');
});

test('a new client takes turns with one that has been busy for long', async () => {
  const clock = new ManualClock();
  const engine = new SlowEngine();
  const reads = new LongReads({ clock, hasManyUnread: () => false });
  const keepReading = (group: string, keys: string): void => {
    const call = { queueKey: { group, member: {} }, signal, countAnswerBytes: () => {} };
    const request = { key: utf8(keys), end: utf8('~') };
    const read = async (): Promise<void> => {
      for (;;) await reads.range(engine as unknown as Engine, request, call as unknown as Call);
    };
    for (let i = 0; i < 3; i++) void read();
  };
  const serve = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) {
      await nextTurn();
      clock.advance(100);
      engine.end.shift()!();
    }
  };
  keepReading('busy', '2000');
  await serve(600);
  keepReading('new', '2001');

  await serve(30);

  expect(engine.begun.slice(-20).filter((keys) => keys === '2000').length).toBeGreaterThan(7);
});
