/** `run` and `withLock` with work that is slow, hangs, or calls code that locks again without knowing it. */
import { setTimeout as pause } from 'node:timers/promises';
import { beforeEach, expect, onTestFinished, test } from 'vitest';
import { freshDirectory } from '../../../test/support/servers/daemon.ts';
import { type Client, connect } from '../src/client/client.ts';
import type { Grant } from '../src/client/grant.ts';
import { guardFiles } from '../src/guard/file/index.ts';

const DEADLOCK = { code: 'deadlock' };
const TIMED_OUT = { code: 'deadline-exceeded', outcome: 'unknown' };
let hf: Client;

beforeEach(async () => {
  hf = await connect('memory:', { log: () => {} });
  onTestFinished(() => hf.close());
});

const inner = () => hf.lock('a').run(() => 'ran');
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
  ['below another lock', () => hf.lock('b').run(inner)],
  ['of several names', () => hf.locks(['a', 'b']).acquire()],
  ['of another client', async () => await (await connect(hf.engine)).lock('a').acquire()],
  [
    'awaited later',
    async () => {
      const started = inner();
      await pause(100);
      await started;
    },
  ],
])('a nested call fails with `deadlock` if it is %s', async (_, work) => {
  await expect(hf.lock('a').run(work)).rejects.toMatchObject(DEADLOCK);
  expect(await inner()).toBe('ran');
});

test('the error names both places', async () => {
  const line = Number(/:(\d+):\d+\)?$/m.exec(new Error().stack!)![1]);
  const credit = async () => void (await hf.lock('a').run(() => {}));
  const transfer = async () => void (await hf.lock('a').run(credit));
  const { message } = await transfer().catch((error) => error);
  const lines = [...message.matchAll(/slow-and-nested-work\.test\.ts:(\d+)/g)].map(([, at]) =>
    Number(at),
  );
  expect(lines).toEqual([line + 1, line + 2]);
});

test('a task that the holder has only started waits, and so does a call for another engine', async () => {
  await using other = await connect('memory:');
  let started: Promise<string> | undefined;
  void other.lock('a').run(() => pause(50));
  await hf.lock('a').run(async () => {
    started = inner();
    await other.lock('a').run(() => pause(100));
  });
  expect(await started).toBe('ran');
});

test('work that has released its lock may wait for it', async () => {
  await hf
    .lock('a')
    .run(async (grant) => {
      void hf.lock('a').run(() => pause(50));
      await grant.release();
      expect(await inner()).toBe('ran');
    })
    .catch((error) => expect(error.code).toBe('grant-lost'));
  expect.assertions(2);
});

test('a nested call waits for a permit, unless the callers hold all', async () => {
  const permit = <T>(work: () => T) => hf.semaphore('s', 2).run(work);
  void permit(() => pause(100));
  expect(await permit(() => permit(() => 'ran'))).toBe('ran');
  await expect(permit(() => permit(() => permit(() => {})))).rejects.toMatchObject(DEADLOCK);
});

test('one of three tasks that wait for each other fails', async () => {
  const both = (first: string, second: string) =>
    hf.lock(first).run(() => pause(20).then(() => hf.lock(second).run(() => {})));
  const outcomes = await Promise.allSettled([both('a', 'b'), both('b', 'c'), both('c', 'a')]);
  const cycle = expect.arrayContaining(['a', 'b', 'c']);
  expect(outcomes.filter(({ status }) => status === 'rejected')).toMatchObject([
    { reason: { ...DEADLOCK, details: { cycle } } },
  ]);
});

test('the time limit ends work that hangs, and counts from its beginning', async () => {
  let signal: AbortSignal | undefined;
  const hang = (grant: Grant) => new Promise<void>(() => (signal = grant.signal));
  await expect(hf.lock('a').run(hang, { timeLimit: '50ms' })).rejects.toMatchObject(TIMED_OUT);
  expect(signal?.reason).toMatchObject(TIMED_OUT);
  await expect(hf.lock('a').tryRun(hang, { timeLimit: '50ms' })).rejects.toMatchObject(TIMED_OUT);
  await expect(hf.election('a').run(hang, { timeLimit: '50ms' })).rejects.toMatchObject(TIMED_OUT);
  void hf.lock('a').run(() => pause(300));
  expect(await hf.lock('a').run(() => 'ran', { timeLimit: '200ms' })).toBe('ran');
  await expect(hf.lock('a').run(hang, { timeLimit: 0 })).rejects.toMatchObject({
    code: 'invalid-argument',
  });
});

test('the handle of a guard writes nothing after the time limit, and its nested call fails', async () => {
  await using files = await guardFiles(freshDirectory('slow'), { hf, lock: 'a' });
  let late: Promise<unknown> | undefined;
  const slow = files.withLock(
    'a',
    (dir) => (late = pause(200).then(() => dir.write('x', 'late'))),
    { timeLimit: '50ms' },
  );
  await expect(slow).rejects.toMatchObject(TIMED_OUT);
  await expect(late).rejects.toMatchObject({ code: 'grant-lost' });
  await expect(files.withLock('a', () => files.withLock('a', () => {}))).rejects.toMatchObject(
    DEADLOCK,
  );
});
