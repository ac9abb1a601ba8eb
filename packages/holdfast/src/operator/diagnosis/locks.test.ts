/** Tests the problems that doctor and the console find in locks and schedules. */

import { expect, test } from 'vitest';
import { setUp } from '#support/clients.ts';
import { makeOverdue, YEARLY } from '#support/schedules.ts';
import { type Clock, sleep } from '../../base/clock.ts';
import { connect, type LockClient } from '../../client/client.ts';
import { write } from '../../client/write.ts';
import { findStores } from '../stores.ts';
import { findCycles } from './deadlocks.ts';
import { diagnose } from './diagnose.ts';
import { survey } from './locks.ts';

const texts = async ({ context }: LockClient) =>
  (await survey(context)).findings.map(({ text }) => text);
const leave = (waiting: Promise<unknown>): void => void waiting.catch(() => {});

test('a cycle of waiters is reported as a possible deadlock after 5 s', async () => {
  const { locks, other, pass } = await setUp();
  await Promise.all([locks.acquire('a'), other.acquire('b')]);
  leave(locks.acquire('b'));
  await pass(29_000);
  expect(await texts(locks)).toEqual([]);
  leave(other.acquire('a'));
  await pass(4_000);
  expect(await texts(locks)).toEqual([
    expect.stringMatching(/^locks .*waited for "b" for 33 s/),
    expect.stringMatching(/^locks .*held "a" for 33 s/),
  ]);
  await pass(1_000);
  expect(await texts(locks)).toEqual([
    expect.stringMatching(
      /deadlock: locks .*holds "a" and waits for "b"; other .*holds "b" and waits for "a"/,
    ),
  ]);
});

test("harmless cycles, such as between election candidates, aren't reported as deadlocks", async () => {
  const { locks, other, pass } = await setUp();
  await Promise.all([locks.election('x').campaign(), other.election('y').campaign()]);
  leave(locks.election('y').campaign());
  leave(other.election('x').campaign());
  await pass(31_000);
  await Promise.all([
    locks.semaphore('s', 2).acquire(),
    other.semaphore('s', 2).acquire(),
    other.acquire('b'),
  ]);
  leave(locks.acquire('b'));
  leave(other.semaphore('s', 2).acquire());
  await pass(6_000);
  expect(await texts(locks)).toEqual([]);

  const second = await setUp();
  await second.other.acquire('b');
  leave(second.locks.acquire('b'));
  await second.pass(10);
  await second.locks.acquire('a');
  leave(second.other.acquire('a'));
  await second.pass(6_000);
  expect(await texts(second.locks)).toEqual([]);
});

test('a lock is reported as hot based on the wait times of all its clients', async () => {
  const { locks, other, pass, clock, backend } = await setUp();
  const work = async (client: LockClient, name: string): Promise<void> => {
    while (clock.now() < 7_000) await client.withLock(name, () => sleep(clock, 100));
  };
  for (const client of [locks, locks, other, other]) leave(work(client, 'hot'));
  leave(work(locks, 'busy'));
  await pass(7_000);
  expect(await texts(locks)).toEqual([
    expect.stringMatching(/"hot" changes hands 10 times a second, and callers wait 300 ms/),
  ]);
  await pass(4_000);
  const { lastToken } = await backend.status();
  await pass(10_000);
  expect((await backend.status()).lastToken).toBe(lastToken);
  expect((await backend.records({ prefix: '', limit: 1 })).items).toEqual([]);
});

test("a lock's grant rate is accurate even if each client only reports occasionally", async () => {
  const { locks, pass, clock, backend } = await setUp();
  for (let count = 0; count < 10; count++) {
    const client = await connect(backend, { clock, log: () => {} });
    const work = async (): Promise<void> => {
      while (clock.now() < 30_000) await client.withLock('slow', () => sleep(clock, 1_000));
    };
    leave(work());
  }
  await pass(15_000);
  for (let look = 0; look < 10; look++) {
    await pass(700);
    const { contention, findings } = await survey(locks.context);
    expect(contention[0]!.grantsPerSecond).toBeCloseTo(1, 1);
    expect(findings).toEqual([]);
  }
});

test.each([-60_000, 6_000])(
  "a hot lock is detected even if its clients' clocks are off by %d ms",
  async (skewMs) => {
    const { locks, pass, clock, backend } = await setUp();
    const skewed: Clock = {
      now: () => clock.now(),
      uptime: () => clock.uptime(),
      wall: () => clock.wall() + skewMs,
      wakeAt: (atMs, wake) => clock.wakeAt(atMs, wake),
    };
    const client = await connect(backend, { clock: skewed, log: () => {} });
    const work = async (): Promise<void> => {
      while (clock.now() < 8_000) await client.withLock('hot', () => sleep(clock, 100));
    };
    for (let count = 0; count < 4; count++) leave(work());
    await pass(7_000);
    expect(await texts(locks)).toEqual([
      expect.stringContaining('"hot" changes hands 10 times a second'),
    ]);
  },
);

test('an interrupted run that no process takes over makes its schedule overdue', async () => {
  const { locks, other, pass, finish } = await setUp();
  await finish(makeOverdue(other, 'bill'));
  other.schedule('bill', YEARLY, () => new Promise(() => {}));
  await pass(62_000);
  expect(await texts(locks)).toEqual([]);
  await finish(other.close());
  expect(await texts(locks)).toEqual(['"bill" is due, and no process has started it']);
});

test("a schedule is reported if its last run failed, or if no process starts a run that's due", async () => {
  const { locks, other, pass, finish } = await setUp();
  let runs = 0;
  other.schedule('bill', '* * * * * *', () => ++runs < 7 && Promise.reject(new Error('no paper')));
  await pass(4_500);
  expect(await texts(locks)).toEqual(['the last run of "bill" failed: Error: no paper']);
  await pass(5_000);
  expect(await texts(locks)).toEqual([]);
  await finish(other.close());
  await pass(62_000);
  expect(await texts(locks)).toEqual(['"bill" is due, and no process has started it']);
});

test('the deadlock search visits each lock request only a few times', () => {
  let looks = 0;
  const lockRequest = {
    token: 1,
    generation: 0,
    session: 's',
    mode: 'shared',
    holder: 'p',
    pid: 1,
    get sinceMs() {
      looks++;
      return 1;
    },
  } as const;
  const awaited = Array.from({ length: 499 }, (_, at) => ({
    name: `a${at}`,
    holders: [],
    waiters: [lockRequest],
  }));
  expect(
    findCycles([{ name: 'a', holders: Array(1_000).fill(lockRequest), waiters: [] }, ...awaited]),
  ).toEqual([]);
  expect(looks).toBeLessThan(10_000);
  const inOneProcess = ['a', 'b'].map((name) => ({
    name,
    holders: [lockRequest],
    waiters: [lockRequest],
  }));
  expect(findCycles(inOneProcess)).toMatchObject([[{ name: 'a' }, { name: 'b' }]]);
});

test('a hung holder is detected even if every caller gives up early', async () => {
  const { locks, other, pass } = await setUp();
  await other.acquire('a');
  await pass(31_000);
  expect(await texts(locks)).toEqual([]);
  leave(locks.acquire('a', { waitTimeout: '2s' }));
  await pass(1_000);
  expect(await texts(locks)).toEqual([expect.stringMatching(/^other .*has held "a" for 32 s/)]);
});

test('a job that hangs makes its schedule overdue', async () => {
  const { locks, other, pass, clock } = await setUp();
  other.schedule('bill', '* * * * * *', () => sleep(clock, 100_000));
  await pass(50_000);
  expect(await texts(locks)).toEqual([]);
  await pass(15_000);
  expect(await texts(locks)).toEqual(['"bill" is due, and its previous run is still in progress']);
});

test('a rejected stale write is reported for 15 minutes, with the names of both holders', async () => {
  const { locks, other, pass } = await setUp({ holder: 'late' });
  const { token } = await locks.withLock('a', (grant) => grant);
  await other.acquire('a', { ttl: '1h' });
  locks.reportRejection({ guard: 'file', resource: 'a', holder: 'late', token });
  await pass(1_000);
  expect(await texts(locks)).toEqual([
    `"a" rejected late with token ${token}, after other had taken over`,
  ]);
  await pass(15 * 60_000);
  expect(await texts(locks)).toEqual([]);
});

test("corrupt records don't make the diagnosis fail", async () => {
  const { locks } = await setUp();
  for (const key of ['summary/a', 'rejected/1/a', 'schedule/a'])
    await locks.cell(`.holdfast/${key}`).update(() => '{"waits":[null,1]}');
  for (const [at, summary] of [
    { durationMs: 3_000, waits: [null, 1, { name: 'a', count: {} }] },
    { durationMs: { valueOf: 1, toString: 1 }, waits: [] },
  ].entries()) {
    const changes = [{ key: `.holdfast/summary/${at}`, value: JSON.stringify(summary) }];
    await write(locks.context, { expect: [], changes }, locks.context.closed);
  }
  expect(await survey(locks.context)).toMatchObject({
    findings: [],
    gaps: [expect.stringContaining("schedules couldn't be read")],
  });
});

test.each([{ nextMs: [0, 0] }, { lastRun: [0] }, { more: [[]] }, { cron: '1,'.repeat(40_000) }])(
  'rejects a schedule that would be too expensive to evaluate (%#)',
  async (change) => {
    const { locks } = await setUp();
    const state = { cron: '* * * * *', timeZone: 'UTC' };
    const gapsWith = async (value: object) => {
      const changes = [{ key: '.holdfast/schedule/a', value: JSON.stringify(value) }];
      await write(locks.context, { expect: [], changes }, locks.context.closed);
      return (await survey(locks.context)).gaps;
    };
    expect(await gapsWith(state)).toEqual([]);
    expect(await gapsWith({ ...state, ...change })).toHaveLength(1);
  },
);

test('the diagnosis still shows the locks if the database is unresponsive', async () => {
  const { locks, finish } = await setUp();
  await locks.acquire('a');
  const stores = { ...findStores(locks), findDatabase: () => new Promise<never>(() => {}) };
  expect(await finish(diagnose(stores), 10_000)).toMatchObject({
    locks: { queues: [{ name: 'a' }] },
    gaps: [{ store: 'database', text: expect.stringContaining('No response') }],
  });
});

test('rejections are listed newest first', async () => {
  const { locks, pass } = await setUp();
  for (const token of [2, 3, 1]) {
    locks.reportRejection({ guard: 'http', resource: 'orders', token, mark: 9 });
    await pass(2_000);
  }
  expect((await survey(locks.context)).rejections.map(({ token }) => token)).toEqual([1, 3, 2]);
});

test('`survey` waits for a slow lock listing until its own timeout', async () => {
  const { locks, other, backend, clock, finish } = await setUp();
  await other.acquire('a');
  const queues = backend.queues.bind(backend);
  const surveyWith = (delayMs: number) => {
    backend.queues = (query) => sleep(clock, delayMs).then(() => queues(query));
    return finish(survey(locks.context), 10_000);
  };
  expect((await surveyWith(9_000)).queues).toMatchObject([{ name: 'a' }]);
  await expect(surveyWith(11_000)).rejects.toMatchObject({ code: 'unavailable' });
});
