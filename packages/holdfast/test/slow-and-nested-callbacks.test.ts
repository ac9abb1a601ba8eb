/**
 * Tests `run` and `withLock` with callbacks that are slow, hang, or unknowingly acquire a lock
 * again.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { beforeEach, expect, onTestFinished, test } from 'vitest';
import { freshDirectory } from '#support/servers/daemon.ts';
import { ManualClock } from '../src/base/clock.ts';
import { connect, type LockClient } from '../src/client/client.ts';
import type { Grant } from '../src/client/grant.ts';
import { guardFiles } from '../src/guard/file/index.ts';

const DEADLOCK = { code: 'deadlock' };
const TIMED_OUT = { code: 'deadline-exceeded', outcome: 'unknown' };
let locks: LockClient;
let logs: string[];

beforeEach(async () => {
  locks = await connect('memory:', { log: () => {} });
  onTestFinished(() => locks.close());
});

/** Replaces the client with one whose clock runs up to a hundred times faster, so that ten seconds pass quickly. */
async function speedUpTime(): Promise<ManualClock> {
  const clock = new ManualClock();
  await locks.close();
  logs = [];
  locks = await connect('memory:', { clock, log: (_, text) => logs.push(text) });
  const timer = setInterval(() => clock.advance(100), 1);
  onTestFinished(() => locks.close().finally(() => clearInterval(timer)));
  return clock;
}

const inner = () => locks.withLock('a', () => 'ran');
const deep = async (depth: number): Promise<string> =>
  depth ? await deep(depth - 1) : await inner();

test.each<[string, () => Promise<unknown>]>([
  ['awaited', async () => await inner()],
  ['returned', () => inner()],
  ['40 calls deep', () => deep(40)],
  ['in Promise.all', () => Promise.all([inner(), pause(1)])],
  ['in a chain', () => pause(1).then(inner).then(String)],
  [
    'through a callback',
    () => new Promise((resolve, reject) => setTimeout(() => inner().then(resolve, reject))),
  ],
  ['below another lock', () => locks.withLock('b', inner)],
  ['of several names', () => locks.acquire(['a', 'b'])],
  [
    'of another client',
    async () =>
      await (await connect(locks.backend, { clock: locks.context.clock, log() {} })).acquire('a'),
  ],
  [
    'awaited later',
    async () => {
      const started = inner();
      await pause(100);
      await started;
    },
  ],
])('a nested call fails with `deadlock` if it is %s', async (_, work) => {
  await speedUpTime();
  await expect(locks.withLock('a', work)).rejects.toMatchObject(DEADLOCK);
  expect(await inner()).toBe('ran');
});

test('a nested call for a lock that its caller holds fails after ten seconds', async () => {
  const clock = await speedUpTime();
  const line = Number(/:(\d+):\d+\)?$/m.exec(new Error().stack!)![1]);
  const credit = async () => void (await locks.withLock('a', () => {}));
  let sinceMs = 0;
  const transfer = locks.withLock('a', async () => {
    sinceMs = clock.now();
    clock.wakeAt(sinceMs + 900, () => logs.push('0.9 s'));
    clock.wakeAt(sinceMs + 1_500, () => logs.push('1.5 s'));
    await credit();
  });
  const { message } = await transfer.catch((error) => error);
  expect(Math.round((clock.now() - sinceMs) / 1_000)).toBe(10);
  expect(message).toContain(`slow-and-nested-callbacks.test.ts:${line + 1}:`);
  expect(logs.filter((text) => /deadlock|^\d/.test(text))).toEqual(['0.9 s', message, '1.5 s']);
});

test('a nested call that sets `waitTimeout` fails at that timeout instead', async () => {
  await speedUpTime();
  const nested = () => locks.withLock('a', () => {}, { waitTimeout: '30s' });
  await expect(locks.withLock('a', nested)).rejects.toMatchObject({ code: 'not-acquired' });
});

test('a leader that campaigns for its own election fails with `deadlock`', async () => {
  await speedUpTime();
  const election = locks.election('a');
  await expect(election.run(() => election.run(() => {}))).rejects.toMatchObject(DEADLOCK);
});

test('a task that the holder started without awaiting it can wait for the same lock', async () => {
  await using other = await connect('memory:');
  let started: Promise<string> | undefined;
  void other.withLock('a', () => pause(50));
  await locks.withLock('a', async () => {
    started = inner();
    await other.withLock('a', () => pause(100));
  });
  expect(await started).toBe('ran');
});

test('a callback that has released its lock can wait for it again', async () => {
  await locks
    .withLock('a', async (grant) => {
      void locks.withLock('a', () => pause(50));
      await grant.release();
      expect(await inner()).toBe('ran');
    })
    .catch((error) => expect(error.code).toBe('lock-lost'));
  expect.assertions(2);
});

test('a nested call waits for a permit, unless its callers hold all of them', async () => {
  const permit = <T>(work: () => T) => locks.semaphore('s', 2).run(work);
  void permit(() => pause(100));
  expect(await permit(() => permit(() => 'ran'))).toBe('ran');
  await speedUpTime();
  await expect(permit(() => permit(() => permit(() => {})))).rejects.toMatchObject(DEADLOCK);
});

test('when three tasks wait for each other in a cycle, one of them fails', async () => {
  await speedUpTime();
  const both = (first: string, second: string) =>
    locks.withLock(first, () => pause(20).then(() => locks.withLock(second, () => {})));
  const outcomes = await Promise.allSettled([both('a', 'b'), both('b', 'c'), both('c', 'a')]);
  const cycle = expect.arrayContaining(['a', 'b', 'c']);
  expect(outcomes.filter(({ status }) => status === 'rejected')).toMatchObject([
    { reason: { ...DEADLOCK, details: { cycle } } },
  ]);
});

test("`holdTimeout` aborts a hung callback, and doesn't count the time spent waiting for the lock", async () => {
  let signal: AbortSignal | undefined;
  const hang = (grant: Grant) => new Promise<void>(() => (signal = grant.signal));
  await expect(locks.withLock('a', hang, { holdTimeout: '50ms' })).rejects.toMatchObject(TIMED_OUT);
  expect(signal?.reason).toMatchObject(TIMED_OUT);
  await expect(locks.tryWithLock('a', hang, { holdTimeout: '50ms' })).rejects.toMatchObject(
    TIMED_OUT,
  );
  await expect(locks.election('a').run(hang, { holdTimeout: '50ms' })).rejects.toMatchObject(
    TIMED_OUT,
  );
  void locks.withLock('a', () => pause(300));
  expect(await locks.withLock('a', () => 'ran', { holdTimeout: '200ms' })).toBe('ran');
  await expect(locks.withLock('a', hang, { holdTimeout: 0 })).rejects.toMatchObject({
    code: 'invalid-argument',
  });
});

test("a callback can't write through its guard after `holdTimeout`", async () => {
  await using files = await guardFiles(freshDirectory('slow'), { locks, lock: 'a' });
  let late: Promise<unknown> | undefined;
  const slow = files.withLock(
    'a',
    (dir) => (late = pause(200).then(() => dir.write('x', 'late'))),
    { holdTimeout: '50ms' },
  );
  await expect(slow).rejects.toMatchObject(TIMED_OUT);
  await expect(late).rejects.toMatchObject({ code: 'lock-lost' });
  await expect(files.withLock('a', () => files.withLock('a', () => {}))).rejects.toMatchObject(
    DEADLOCK,
  );
});
