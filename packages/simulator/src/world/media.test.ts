/** Tests the simulated network media: switches, radio channels, antennas, and moving members. */

import { describe, expect, test } from 'vitest';
import { seededRandom } from '../../../holdfast/src/base/random.ts';
import { ricartAgrawala } from '../algorithms/ricart-agrawala.ts';
import { simulate } from '../simulate.ts';
import { constant } from './laws.ts';
import { isInRange, lightTime, randomWalks } from './places.ts';
import { directedAntennas, sharedChannel } from './radio.ts';
import type { Setup } from './setup.ts';
import { frameMs, type Switch, switched } from './switch.ts';

describe('a switch that also carries 9 KB frames', () => {
  const options: Switch = {
    gigabitsPerSecond: 1,
    discipline: 'strict-priority',
    queueFrames: 64,
    background: { load: 0.6, bytes: 9_000 },
  };
  const frame = frameMs(options, 9_000);
  const waits = (changes: Partial<Switch>, count: number): number[] => {
    const port = switched({ ...options, ...changes })(1, seededRandom(7));
    // Space the messages out so that none has to wait for the previous one.
    return Array.from({ length: count }, (_, i) => {
      const nowMs = i * 0.7301;
      return port.arrivalMs({ from: 0, to: 0, bytes: 16 }, nowMs) - nowMs - frameMs(options, 16);
    });
  };
  const mean = (values: readonly number[]): number =>
    values.reduce((sum, value) => sum + value, 0) / values.length;

  test('delays a high-priority message by at most one frame', () => {
    expect(frame).toBeCloseTo(0.072_304, 9);
    const all = waits({}, 20_000);
    expect(Math.max(...all)).toBeLessThanOrEqual(frame + 1e-9);
    expect(mean(all) / ((0.6 * frame) / 2)).toBeCloseTo(1, 1);
  });

  test("control: delays a message by the whole queue if it doesn't have priority", () => {
    const all = waits({ discipline: 'fifo' }, 20_000);
    expect(Math.max(...all)).toBeGreaterThan(3 * frame);
    expect(mean(all) / ((0.6 * frame) / (2 * (1 - 0.6)))).toBeCloseTo(1, 1);
  });

  test('loses messages when the queue is full', () => {
    const background = { load: 3, bytes: 9_000 };
    expect(waits({ discipline: 'fifo', background, queueFrames: 4 }, 500)).toContain(Infinity);
    expect(waits({ background, queueFrames: 4 }, 500)).not.toContain(Infinity);
  });
});

const setup: Omit<Setup, 'medium'> = {
  algorithm: ricartAgrawala,
  members: 5,
  workload: { requests: 'in-turn', requesters: [0], thinkMs: constant(1), holdMs: constant(1) },
  seed: 1,
};

test('a shared radio channel carries one transmission at a time', () => {
  const medium = sharedChannel({ kilobitsPerSecond: 250 });
  const { progress, traffic } = simulate({ ...setup, medium }, { entries: 1 });
  expect(traffic).toMatchObject({ transmissions: 5, messages: 8 });
  expect(progress.acquire.sumMs).toBeCloseTo((5 * (17 + 16) * 8) / 250, 9);
});

test.each([
  [1, 4_800],
  [2, 2_400],
  [4, 1_200],
])('with %i antennas, getting replies from four other members takes %i s', (antennas, seconds) => {
  const medium = directedAntennas({ delayMs: 600_000, antennas });
  const { progress } = simulate({ ...setup, medium }, { entries: 1 });
  expect(progress.acquire.sumMs).toBe(seconds * 1_000);
});

test('light takes 3.3 µs to travel a kilometer', () => {
  const delay = lightTime((member) => [member * 1_000, 0]);
  const ms = delay(seededRandom(1), { from: 0, to: 1, bytes: 1 }, 0);
  expect(ms).toBeCloseTo(0.003_335_6, 6);
});

test('randomly moving members go in and out of range of each other', () => {
  const places = randomWalks({ members: 2, sideMeters: 100, metersPerSecond: 1, seed: 3 });
  const area = { places, sideMeters: 100, rangeMeters: 50 };
  const isConnected = Array.from({ length: 100 }, (_, i) => isInRange(area, [0, 1], i * 10_000));
  expect(new Set(isConnected)).toEqual(new Set([true, false]));
  expect(places(0, 5_000)).toEqual(places(0, 5_000));
});
