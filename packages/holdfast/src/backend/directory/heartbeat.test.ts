/** Tests the heartbeat that a guest uses to detect an unresponsive owner. */

import { describe, expect, test } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { BUSY_FACTOR, startHeartbeat } from './heartbeat.ts';

const TIMEOUT_MS = 1_000;
const settled = async (): Promise<void> => {
  for (let turn = 0; turn < 5; turn++) await Promise.resolve();
};

function watched(ask: () => Promise<unknown>): {
  clock: ManualClock;
  ends: string[];
  stop: () => void;
} {
  const clock = new ManualClock();
  const ends: string[] = [];
  const failed = (how: string): void => void ends.push(how);
  const stop = startHeartbeat({ clock, timeoutMs: TIMEOUT_MS, ask, failed });
  return { clock, ends, stop };
}

async function advance(clock: ManualClock, ms: number): Promise<void> {
  for (let at = 0; at < ms; at += 50) {
    clock.advance(50);
    await settled();
  }
}

describe('a heartbeat', () => {
  test('keeps running as long as it gets responses', async () => {
    const { clock, ends, stop } = watched(() => Promise.resolve());
    await advance(clock, 20 * TIMEOUT_MS);
    expect(ends).toEqual([]);
    stop();
    expect(clock.pending).toBe(0);
  });

  test('fails when a ping gets no response within the timeout, and not before', async () => {
    const { clock, ends } = watched(() => new Promise(() => {}));
    await advance(clock, TIMEOUT_MS - 50);
    expect(ends).toEqual([]);
    await advance(clock, TIMEOUT_MS);
    expect(ends).toEqual(['unresponsive']);
    expect(clock.pending).toBe(0);
  });

  test('fails immediately when a ping is rejected', async () => {
    const { ends, clock } = watched(() => Promise.reject(new Error('gone')));
    await settled();
    expect(ends).toEqual(['rejected']);
    expect(clock.pending).toBe(0);
  });

  test('allows a limited amount of extra time when the other process is waiting for a CPU', async () => {
    const clock = new ManualClock();
    const ends: string[] = [];
    startHeartbeat({
      clock,
      timeoutMs: TIMEOUT_MS,
      processorWaitMs: () => clock.now(),
      ask: () => new Promise(() => {}),
      failed: (how) => ends.push(how),
    });
    await advance(clock, BUSY_FACTOR * TIMEOUT_MS - 50);
    expect(ends).toEqual([]);
    await advance(clock, TIMEOUT_MS / 2);
    expect(ends).toEqual(['unresponsive']);
  });

  test('pings rarely, but pings immediately when the other process is stopped', async () => {
    const clock = new ManualClock();
    let asked = 0;
    let isStopped = false;
    const stop = startHeartbeat({
      clock,
      timeoutMs: TIMEOUT_MS,
      isStopped: () => isStopped,
      ask: async () => void asked++,
      failed: () => {},
    });
    await advance(clock, 2 * TIMEOUT_MS);
    expect(asked).toBeLessThan(10);
    const before = asked;
    isStopped = true;
    await advance(clock, TIMEOUT_MS / 8 + 50);
    expect(asked).toBeGreaterThan(before);
    stop();
  });

  test('does not time out just because its own process was paused', async () => {
    let answer = (): void => {};
    const ask = (): Promise<void> =>
      new Promise((resolve) => {
        answer = resolve;
      });
    const { clock, ends } = watched(ask);
    clock.skip(60 * TIMEOUT_MS);
    clock.advance(0);
    // When a process resumes, its timers fire before it reads the responses that arrived.
    answer();
    await settled();
    for (let part = 0; part < 20; part++) {
      clock.advance(TIMEOUT_MS / 4);
      answer();
      await settled();
    }
    expect(ends).toEqual([]);
  });
});
