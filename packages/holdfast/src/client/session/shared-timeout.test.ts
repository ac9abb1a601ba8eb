/** Tests the timeout that lets many calls share one timer. */

import { describe, expect, it } from 'vitest';
import { ManualClock } from '../../base/clock.ts';
import { SharedTimeout } from './shared-timeout.ts';

const never = new Promise<string>(() => {});

describe('a shared timeout', () => {
  it('uses one timer for all the calls in the same event loop turn', async () => {
    const clock = new ManualClock();
    const timeout = new SharedTimeout(clock, 1_000);
    const answers: ((value: string) => void)[] = [];
    const calls = Array.from({ length: 3 }, () =>
      timeout.limit(new Promise<string>((resolve) => answers.push(resolve))),
    );
    expect(clock.pending).toBe(1);
    answers[0]!('first');
    expect(await calls[0]).toBe('first');
    expect(clock.pending).toBe(1);
    for (const answer of answers) answer('other');
    expect(await Promise.all(calls)).toEqual(['first', 'other', 'other']);
    expect(clock.pending).toBe(0);
  });

  it('times out pending calls, with one deadline for each turn of the event loop', async () => {
    const clock = new ManualClock();
    const timeout = new SharedTimeout(clock, 1_000);
    const ended: string[] = [];
    const call = (name: string, work: Promise<string>): void => {
      void timeout.limit(work).then((value) => ended.push(`${name}: ${value}`));
    };
    call('settled', Promise.resolve('at once'));
    call('early', never);
    await Promise.resolve();
    clock.advance(500);
    call('late', never);
    await expect(timeout.limit(Promise.reject(new Error('refused')))).rejects.toThrow('refused');
    expect(ended).toEqual(['settled: at once']);
    clock.advance(500);
    await Promise.resolve();
    expect(ended).toEqual(['settled: at once', 'early: undefined']);
    clock.advance(500);
    await Promise.resolve();
    expect(ended).toEqual(['settled: at once', 'early: undefined', 'late: undefined']);
    expect(clock.pending).toBe(0);
  });
});
