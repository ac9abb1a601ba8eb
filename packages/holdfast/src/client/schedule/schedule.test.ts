/** Tests `locks.schedule` across several replicas, including takeovers, shutdowns, and deploys. */

import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { statsOf } from '#support/client-stats.ts';
import { GOOD_CONDITIONS } from '../../../../../test/suites/simulation/network.ts';
import { SimulatedWorld } from '../../../../../test/suites/simulation/world.ts';
import { sleep } from '../../base/clock.ts';
import { HoldfastError } from '../../model/errors.ts';
import { removeLockSchedule } from '../../operator/schedules.ts';
import { findStores } from '../../operator/stores.ts';
import type { LockClient } from '../client.ts';
import { parseRecord, scheduleKey } from './record.ts';
import type { Schedule, ScheduleOptions } from './schedule.ts';
import type { ScheduledRun } from './scheduled-run.ts';

const EACH_MINUTE = '* * * * *';
const KEY = scheduleKey('', 's');

let world: SimulatedWorld;
let a: LockClient;
let b: LockClient;
let runs: ScheduledRun[];
/** When the first run is due. All times in these tests are seconds since then. */
let firstMs: number;

beforeEach(async () => {
  const conditions = GOOD_CONDITIONS;
  world = await SimulatedWorld.open({ seed: 1, ttlMs: 10_000, processes: 2, drift: 0, conditions });
  [a, b] = world.processes.map(({ client }) => client) as [LockClient, LockClient];
  runs = [];
  firstMs = Math.floor(world.clock.wall() / 3_600_000) * 3_600_000 + 3_600_000;
  await until(-30);
});

afterEach(() => world.dispose());

async function until(second: number): Promise<void> {
  const untilMs = world.clock.now() + firstMs + second * 1_000 - world.clock.wall();
  await world.run(untilMs);
  world.clock.advanceTo(untilMs);
}

async function finish<T>(promise: Promise<T>): Promise<T> {
  let isSettled = false;
  const settle = (): void => {
    isSettled = true;
  };
  promise.then(settle, settle);
  await world.run(world.clock.now() + 60_000, () => isSettled);
  expect(isSettled).toBe(true);
  return await promise;
}

interface Setup extends ScheduleOptions {
  readonly cron?: string;
  readonly callback?: (run: ScheduledRun) => unknown;
}

function start(
  locks: LockClient,
  { cron = EACH_MINUTE, callback, ...options }: Setup = {},
): Schedule {
  const note = (run: ScheduledRun) => runs.push(run) && callback?.(run);
  return locks.schedule('s', cron, note, options);
}

const started = (): number[] => runs.map(({ scheduledAt }) => (+scheduledAt - firstMs) / 1_000);
const hang = (): Promise<never> => new Promise(() => {});
const takes =
  (seconds: number) =>
  ({ signal }: ScheduledRun) =>
    sleep(world.clock, seconds * 1_000, signal);
const processOf = (locks: LockClient) => world.processes.find(({ client }) => client === locks)!;

/** Collects the errors that a client logs. */
function errorsOf(locks: LockClient): string[] {
  const errors: string[] = [];
  vi.spyOn(locks.context, 'log').mockImplementation((level, message) => {
    if (level === 'error') errors.push(message);
  });
  return errors;
}

test('each run starts on one replica, with a higher token than the one before', async () => {
  const [schedule] = [start(a), start(b)];
  expect(await finish(schedule.lastRun())).toBeUndefined();
  await until(130);
  expect(started()).toEqual([0, 60, 120]);
  expect(runs[0]!.token < runs[1]!.token && runs[1]!.token < runs[2]!.token).toBe(true);
  const { id, scheduledAt, token, grant } = runs[2]!;
  expect(id).toBe(`s/${scheduledAt.toISOString()}`);
  expect(await finish(schedule.lastRun())).toMatchObject({
    ...{ id, scheduledAt, token, holder: grant.holder },
    ...{ state: 'completed', attempt: 1, error: undefined },
  });
});

test('replicas send no requests between runs', async () => {
  for (const locks of [a, b]) start(locks, { cron: '0 * * * *' });
  await until(60);
  const methods = ['open', 'renew', 'apply', 'records', 'queues', 'followHolders'] as const;
  const spies = [a, b].flatMap(({ backend }) => methods.map((name) => vi.spyOn(backend, name)));
  const count = () => spies.flatMap(({ mock }) => mock.calls as unknown[]).length;
  await until(3_590);
  expect([count(), statsOf(a).sessions, statsOf(b).sessions]).toEqual([0, 0, 0]);
  await until(3_610);
  expect(count()).toBeGreaterThan(0);
  expect(started()).toEqual([0, 3_600]);
});

test('runs that come due during a run are skipped', async () => {
  for (const locks of [a, b]) start(locks, { callback: takes(130) });
  await until(200);
  expect(started()).toEqual([0, 180]);
});

test.each([
  ['after a run', 10, [0, 240, 300]],
  ['before the first run', -20, [240, 300]],
])('after downtime %s, only the newest missed run catches up', async (_, stopAt, expected) => {
  const schedule = start(a);
  await until(stopAt);
  await finish(schedule.stop());
  await until(270);
  start(b);
  await until(310);
  expect(started()).toEqual(expected);
});

describe('an interrupted scheduled run', () => {
  /** Starts a run on `a` that never ends, and freezes `a`. */
  async function interrupt(options: Setup = {}): Promise<void> {
    start(a, { callback: hang, ...options });
    await until(1);
    processOf(a).clock.pause();
  }

  test('is taken over within a TTL, with the same ID and a higher token', async () => {
    await interrupt();
    const schedule = start(b);
    await until(12);
    const [first, second] = runs;
    expect(second).toMatchObject({ id: first!.id, scheduledAt: first!.scheduledAt, attempt: 2 });
    expect(second!.token).toBeGreaterThan(first!.token);
    expect(await finish(schedule.lastRun())).toMatchObject({ state: 'completed', attempt: 2 });
  });

  test('is retried after downtime, before the schedule catches up on the latest missed run', async () => {
    await interrupt();
    await until(200);
    start(b);
    await until(230);
    expect(started()).toEqual([0, 0, 180]);
  });

  test("fails with atMostOnce, even on a replica that doesn't have the option", async () => {
    await interrupt({ atMostOnce: true });
    const [errors, schedule] = [errorsOf(b), start(b)];
    await until(30);
    const error = expect.stringContaining('atMostOnce');
    expect(await finish(schedule.lastRun())).toMatchObject({ state: 'failed', attempt: 1, error });
    expect(errors).toEqual([error]);
    await until(70);
    expect(started()).toEqual([0, 60]);
  });

  test('fails after ten attempts, and says so', async () => {
    const errors = errorsOf(a);
    const schedule = start(a, { cron: '0 * * * *', callback: ({ grant }) => grant.release() });
    await until(120);
    expect(started()).toEqual(Array(10).fill(0));
    expect(await finish(schedule.lastRun())).toMatchObject({ state: 'failed', attempt: 10 });
    expect(errors).toEqual([expect.stringContaining('interrupted 10 times')]);
  });

  test("can't overwrite its successor's result when it wakes up", async () => {
    await interrupt({ callback: () => sleep(processOf(a).clock, 2_000), timeout: '1500ms' });
    const schedule = start(b);
    await until(20);
    processOf(a).clock.resume();
    await until(40);
    expect(await finish(schedule.lastRun())).toMatchObject({ state: 'completed', attempt: 2 });
  });

  test("doesn't count as completed if the callback returned because of its signal", async () => {
    start(a, { callback: (run) => run.attempt > 1 || takes(50)(run).catch(() => {}) });
    await until(1);
    await finish(b.forceRelease('s', { reason: 'a test' }));
    await until(10);
    expect(started()).toEqual([0, 0]);
  });
});

test('a run that finished at the start of an outage is recorded afterward, and not repeated', async () => {
  const { network } = processOf(a);
  const schedule = start(a, { cron: '0 * * * *', callback: takes(2) });
  await until(1);
  network.partitioned = true;
  await until(100);
  network.partitioned = false;
  await until(130);
  expect(started()).toEqual([0]);
  expect(await finish(schedule.lastRun())).toMatchObject({ state: 'completed' });
});

test.each([
  [
    new TypeError('fetch failed', { cause: new Error('reset') }),
    'TypeError: fetch failed (Error: reset)',
  ],
  [{ status: 500 }, '{"status":500}'],
  [new HoldfastError('lock-lost', 'another lock'), expect.stringContaining('another lock')],
])("a run that throws %o fails, is logged, and isn't retried", async (thrown, error) => {
  const errors = errorsOf(a);
  const schedule = start(a, { callback: () => Promise.reject(thrown) });
  await until(70);
  expect(started()).toEqual([0, 60]);
  expect(await finish(schedule.lastRun())).toMatchObject({ state: 'failed', error });
  expect(errors).toHaveLength(2);
});

test.each([
  ['stops', takes(50), 5],
  ['returns early', (run: ScheduledRun) => takes(50)(run).catch(() => {}), 5],
  ['ignores its signal', hang, 15],
])('a run fails at its timeout if the callback %s', async (_, callback, releasedAt) => {
  const schedule = start(a, { timeout: '5s', callback });
  await until(releasedAt - 0.5);
  expect(runs[0]!.grant.held).toBe(true);
  await until(releasedAt + 1);
  expect(runs[0]!.grant.held).toBe(false);
  const error = expect.stringContaining('timed out after 5000 ms');
  expect(await finish(schedule.lastRun())).toMatchObject({ state: 'failed', error });
  await until(61);
  expect(started()).toEqual([0, 60]);
});

describe('a shutdown', () => {
  test.each([
    ['stop', (schedule: Schedule) => schedule.stop()],
    ['a drain', () => a.close({ drain: '30s' })],
  ])("through %s lets the current run finish, and doesn't start another", async (_, stop) => {
    const schedule = start(a, { callback: takes(5) });
    await until(1);
    await finish(stop(schedule));
    expect(world.clock.wall() - firstMs).toBeGreaterThanOrEqual(5_000);
    expect(world.clock.wall() - firstMs).toBeLessThan(7_000);
    await until(70);
    start(b, { cron: '30 * * * *' });
    await until(90);
    expect(started()).toEqual([0]);
  });

  test("doesn't wait for another replica's run", async () => {
    start(a, { callback: hang });
    await until(1);
    start(b);
    await until(5);
    await finish(b.close({ drain: '30s' }));
    expect(world.clock.wall() - firstMs).toBeLessThan(7_000);
  });

  test('without a drain hands the run over right away', async () => {
    start(a, { callback: hang });
    await until(1);
    start(b);
    await until(5);
    await finish(a.close());
    await until(7);
    expect(started()).toEqual([0, 0]);
  });

  test.each([-1, 1])('finishes during an outage that began at second %i', async (second) => {
    const schedule = start(a, { callback: takes(2) });
    await until(second);
    processOf(a).network.partitioned = true;
    await until(3);
    await finish(schedule.stop());
  });
});

describe('a changed cron expression', () => {
  test("applies to future runs, and doesn't catch up on past ones", async () => {
    const schedule = start(a, { cron: '0 * * * *' });
    await until(150);
    await finish(schedule.stop());
    start(a, { cron: '1,4 * * * *' });
    await until(300);
    expect(started()).toEqual([0, 240]);
  });

  test('runs alongside the old expression until the old replicas are gone, without duplicating a run', async () => {
    start(a, { cron: '0,2,3 * * * *' });
    start(b, { cron: '1,2,4 * * * *' });
    await until(300);
    expect(started()).toEqual([0, 60, 120, 180, 240]);
  });
});

describe('a rolling deploy that changes a cron expression', () => {
  const [OLD, NEW] = ['0,2,20 * * * *', '10 * * * *'];

  async function deploy(callback: Setup['callback'] = () => {}): Promise<[Schedule, Schedule]> {
    const old = start(a, { cron: OLD, callback });
    await until(-20);
    return [old, start(b, { cron: NEW })];
  }

  const readRecord = async () => parseRecord((await finish(b.transact((tx) => tx.get(KEY))))!);

  test('keeps the new expression stored when an old replica starts a run', async () => {
    await deploy();
    await until(130);
    expect(started()).toEqual([0, 120]);
    expect(await readRecord()).toMatchObject({ cron: NEW, nextMs: firstMs + 600_000 });
  });

  test("catches up on the new expression's first run if the new replicas were down", async () => {
    const [, schedule] = await deploy();
    await until(130);
    await finish(schedule.stop());
    await until(800);
    start(b, { cron: NEW });
    await until(810);
    expect(started()).toEqual([0, 120, 600]);
  });

  test.each([
    [0, [0, 0]],
    [120, [0, 120, 120]],
  ])(
    "takes over an old replica's run that's interrupted at second %i",
    async (second, expected) => {
      await deploy(({ scheduledAt }) => +scheduledAt < firstMs + second * 1_000 || hang());
      await until(second + 1);
      processOf(a).clock.pause();
      await until(second + 13);
      expect(started()).toEqual(expected);
    },
  );

  test('restores the old expression if the new replicas are gone', async () => {
    const [, schedule] = await deploy();
    await until(-10);
    await finish(schedule.stop());
    await until(1_210);
    expect(started()).toEqual([0, 120, 1_200]);
    expect(await readRecord()).toMatchObject({ cron: OLD, nextMs: firstMs + 3_600_000 });
  });

  test("keeps the new expression stored when an old replica starts a run that's due under both expressions", async () => {
    start(a);
    await until(-20);
    start(b, { cron: '0 * * * *' });
    await until(-1);
    processOf(b).clock.pause();
    await until(5);
    processOf(b).clock.resume();
    await until(190);
    expect(started()).toEqual([0, 60, 120, 180]);
    expect(await readRecord()).toMatchObject({ cron: '0 * * * *', nextMs: firstMs + 3_600_000 });
  });

  test('stops polling the stored schedule once the old replicas are gone', async () => {
    const [old] = await deploy();
    await until(10);
    await finish(old.stop());
    await until(620);
    const reads = vi.spyOn(b.backend, 'records');
    await until(4_190);
    expect(reads).not.toHaveBeenCalled();
    expect(started()).toEqual([0, 600]);
  });
});

test.each(['lost', 'restored from a snapshot'])(
  'if the stored schedule is %s, a live replica neither repeats nor misses a run',
  async (fate) => {
    start(a);
    await until(-10);
    const { value } = (await finish(b.transact((tx) => tx.get(KEY))))!;
    await until(0.5);
    await finish(b.transact((tx) => (fate === 'lost' ? tx.delete(KEY) : tx.put(KEY, value))));
    // Makes `a` read the record early, as an outage would.
    world.clock.setWall(world.clock.wall() - 400);
    await until(70);
    expect(started()).toEqual([0, 60]);
  },
);

test('a clock that was ahead is reported, and removing the schedule recovers from it', async () => {
  const errors = errorsOf(a);
  start(a);
  await until(-20);
  world.clock.setWall(firstMs + 86_400_000);
  await until(86_440);
  world.clock.setWall(firstMs - 50_000);
  await until(10);
  expect(started()).toEqual([86_400]);
  expect(errors[0]).toMatch(/won't run until .* holdfast cron rm s$/);
  await finish(removeLockSchedule(findStores(b), 's'));
  await until(70);
  expect(started()).toEqual([86_400, 60]);
});

test("a schedule can't be removed during a run", async () => {
  start(a, { callback: hang });
  await until(1);
  await expect(finish(removeLockSchedule(findStores(b), 's'))).rejects.toMatchObject({
    code: 'conflict',
  });
});

test("a run waits if an unrelated lock with the schedule's name is held", async () => {
  const errors = errorsOf(a);
  const grant = await finish(b.acquire('s'));
  start(a);
  await until(40);
  expect(errors).toEqual([expect.stringContaining('another lock or election')]);
  await finish(grant.release());
  await until(45);
  expect(started()).toEqual([0]);
});

test('a backend that rejects writes is reported once, and the schedule resumes afterward', async () => {
  const errors = errorsOf(a);
  start(a);
  await until(-10);
  const open = vi.spyOn(a.backend, 'open').mockRejectedValue(new HoldfastError('no-space', 'full'));
  await until(30);
  expect(errors).toEqual([expect.stringContaining('full')]);
  open.mockRestore();
  await until(35);
  expect(started()).toEqual([0]);
});

test.each([
  [{ timeout: 0 }, 'timeout'],
  [{ retries: 1 }, 'Unknown option "retries"'],
  [{ timeZone: 'Mars/Olympus' }, 'Mars'],
  [{ cron: '61 * * * *' }, '61'],
])('%j is rejected', (options, text) => {
  const error = { code: 'invalid-argument', message: expect.stringContaining(text) };
  expect(() => start(a, options as Setup)).toThrow(expect.objectContaining(error));
});

test('a client rejects a second schedule with the same name, until the first one is stopped', () => {
  const schedule = start(a);
  expect(() => start(a)).toThrow('already has');
  void schedule.stop();
  start(a);
});

test('a day that daylight saving time skips is reported', () => {
  const log = vi.spyOn(a.context, 'log');
  start(a, { cron: '*/15 2 * * *', timeZone: 'Europe/Berlin' });
  expect(log).toHaveBeenCalledWith('warn', expect.stringContaining("won't run on"), {
    schedule: 's',
  });
});
