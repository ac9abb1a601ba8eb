/** Tests the manual clock, and the system clock that keeps counting while the machine sleeps. */

import { describe, expect, test } from 'vitest';
import { ManualClock, sleep, sleepAwareClock, waitUntil } from './clock.ts';
import { systemClock } from './node/system.ts';

describe('the manual clock', () => {
  test('fires each alarm at its own time, and breaks ties in the order they were set', () => {
    const clock = new ManualClock();
    const fired: [string, number][] = [];
    clock.wakeAt(20, () => fired.push(['late', clock.now()]));
    clock.wakeAt(10, () => fired.push(['first', clock.now()]));
    clock.wakeAt(10, () => fired.push(['second', clock.now()]));
    clock.advance(15);
    expect(fired).toEqual([
      ['first', 10],
      ['second', 10],
    ]);
    clock.advance(5);
    expect(fired.at(-1)).toEqual(['late', 20]);
    expect(clock.pending).toBe(0);
  });

  test('fires an alarm that another alarm sets during the same advance', () => {
    const clock = new ManualClock();
    let fired = 0;
    clock.wakeAt(10, () => clock.wakeAt(clock.now() + 10, () => fired++));
    clock.advance(20);
    expect(fired).toBe(1);
  });

  test('a cancelled alarm never fires', () => {
    const clock = new ManualClock();
    let fired = 0;
    clock.wakeAt(10, () => fired++)();
    clock.advance(100);
    expect(fired).toBe(0);
  });

  test("doesn't fire alarms for skipped time until it's advanced again", () => {
    const clock = new ManualClock();
    const seen: number[] = [];
    clock.wakeAt(10, () => seen.push(clock.now()));
    clock.skip(1_000);
    expect(seen).toEqual([]);
    clock.advance(0);
    expect(seen).toEqual([1_000]);
  });

  test("doesn't move deadlines when the wall clock is set", () => {
    const clock = new ManualClock({ wallMs: 5_000 });
    clock.advance(10);
    clock.setWall(1);
    expect([clock.now(), clock.wall()]).toEqual([10, 1]);
  });

  test('resolves a wait on time, or rejects it on abort and removes its alarm', async () => {
    const clock = new ManualClock();
    const done = sleep(clock, 10).then(() => 'slept');
    clock.advance(10);
    expect(await done).toBe('slept');
    const abort = new AbortController();
    const aborted = waitUntil(clock, 1_000, abort.signal);
    abort.abort(new Error('enough'));
    await expect(aborted).rejects.toThrow('enough');
    expect(clock.pending).toBe(0);
    await expect(sleep(clock, 1, abort.signal)).rejects.toThrow('enough');
  });
});

/** Simulates a machine whose three clocks are controlled by the test. */
function machine() {
  const at = { monotonic: 1_000, uptime: 50_000, wall: 1_700_000_000_000 };
  const timers: { delay: number; fire: () => void }[] = [];
  const hooks = { afterReading: (): void => {} };
  const read = (name: keyof typeof at) => (): number => {
    const value = at[name];
    hooks.afterReading();
    return value;
  };
  const clock = sleepAwareClock({
    monotonicMs: read('monotonic'),
    uptimeMs: read('uptime'),
    wallMs: read('wall'),
    setTimer: (delay, fire) => {
      const timer = { delay, fire };
      timers.push(timer);
      return () => timers.splice(timers.indexOf(timer), 1);
    },
  });
  const run = (ms: number): void => {
    at.monotonic += ms;
    at.uptime += ms;
    at.wall += ms;
  };
  const suspend = (ms: number): void => {
    at.uptime += ms;
    at.wall += ms;
  };
  return { at, clock, hooks, timers, run, suspend };
}

describe('the clock that counts sleep', () => {
  test('matches the monotonic clock while the machine is awake', () => {
    const { clock, run } = machine();
    run(5_000);
    expect(clock.now()).toBe(5_000);
  });

  test('includes the time spent suspended in the first reading afterward', () => {
    const { clock, run, suspend } = machine();
    run(100);
    clock.now();
    suspend(60_000);
    expect(clock.now()).toBe(60_100);
  });

  test.each([20_000, 45_000, 90_000])(
    'counts a suspension after which the wall clock was set back by %i ms',
    (backMs) => {
      const { at, clock, run, suspend } = machine();
      clock.now();
      suspend(60_000);
      at.wall -= backMs;
      run(1_001);
      expect(clock.now()).toBe(61_001);
    },
  );

  test("doesn't mistake a jump in the reported uptime for sleep", () => {
    const { at, clock, run, suspend } = machine();
    for (const change of [480_000, -900_000, 480_000]) {
      at.uptime += change;
      run(1_001);
      clock.now();
    }
    expect(clock.now()).toBe(3_003);
    suspend(60_000);
    expect(clock.now()).toBe(63_003);
  });

  test.each([
    ['the process is stopped', 'run'],
    ['the machine sleeps', 'suspend'],
  ] as const)('stays accurate if %s between two readings of the underlying clocks', (_, pass) => {
    for (const count of [1, 2, 3, 4, 5, 6]) {
      const { clock, hooks, ...moves } = machine();
      let readings = 0;
      hooks.afterReading = () => {
        if (++readings === count) moves[pass](60_000);
      };
      for (let i = 0; i < 3; i++) {
        moves.run(1_001);
        clock.now();
      }
      expect([count, clock.now()]).toEqual([count, 63_003]);
    }
  });

  test('ignores changes to the wall clock in either direction', () => {
    const { at, clock, run } = machine();
    run(10);
    at.wall += 3_600_000;
    expect(clock.now()).toBe(10);
    at.wall -= 7_200_000;
    run(10);
    expect(clock.now()).toBe(20);
  });

  test('ignores small errors in the uptime, and never goes backward', () => {
    const { at, clock, run } = machine();
    let last = 0;
    for (let i = 0; i < 200; i++) {
      run(97);
      at.uptime += i % 2 ? 9 : -9;
      const now = clock.now();
      expect(now).toBeGreaterThanOrEqual(last);
      last = now;
    }
    expect(last).toBe(200 * 97);
  });

  test('waits again if a timer fires early, and splits a long wait into shorter timers', () => {
    const { clock, timers, run } = machine();
    let woken = 0;
    const fire = (): void => timers.shift()?.fire();
    clock.wakeAt(100_000, () => woken++);
    expect(timers[0]?.delay).toBe(60_000);
    run(60_000);
    fire();
    expect([woken, timers[0]?.delay]).toEqual([0, 40_000]);
    run(39_000);
    fire();
    expect([woken, timers[0]?.delay]).toEqual([0, 1_000]);
    run(1_000);
    fire();
    expect([woken, timers.length]).toEqual([1, 0]);
  });

  test('leaves no timer behind when an alarm is canceled', () => {
    const { clock, timers } = machine();
    clock.wakeAt(1_000, () => {})();
    expect(timers).toEqual([]);
  });

  test('advances on the real machine, and never fires an alarm early', async () => {
    const start = systemClock.now();
    await sleep(systemClock, 20);
    expect(systemClock.now() - start).toBeGreaterThanOrEqual(20);
    expect(Math.abs(systemClock.wall() - Date.now())).toBeLessThan(1_000);
  });
});
