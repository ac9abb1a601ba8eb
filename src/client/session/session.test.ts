import { describe, expect, test } from 'vitest';
import { backOff } from '../../base/backoff.ts';
import { text, utf8 } from '../../base/bytes.ts';
import { ManualClock } from '../../base/clock.ts';
import { seededRandom } from '../../base/random.ts';
import { decodeClaim, encodeClaim } from '../../engine/etcd/claim.ts';
import {
  checkName,
  claimKey,
  leaseOfClaim,
  linePrefix,
  reservedKey,
} from '../../engine/etcd/keys.ts';
import type { Kv } from '../../kv/contract.ts';
import { parseDuration } from '../../model/duration.ts';
import { Interruption } from '../limits.ts';

describe('names and keys', () => {
  test('names that would collide with other keys are refused', () => {
    const reserved = ['.holdfast/x', 'a.holdfast/semaphore/line'];
    for (const name of ['', '/a', 'a/', 'a\0b', ...reserved, 'x'.repeat(513), 'a\ud800']) {
      expect(() => checkName(name, '')).toThrow(/is not a name/);
    }
    expect(() => checkName('holdfast/semaphore/line', 'a.')).toThrow(/without ".holdfast\/"/);
    expect(checkName('orders/42', '')).toBe('orders/42');
    expect(checkName('x'.repeat(507), 'shop/')).toHaveLength(507);
    expect(() => checkName('x'.repeat(508), 'shop/')).toThrow(/512 characters/);
  });

  test('names in reserved keys are escaped, so that no key is below another', () => {
    expect(text(reservedKey('ns/', 'group', 'a/b', 'x'))).toBe('ns/.holdfast/group/a%2Fb/x');
    expect(() => reservedKey('', 'group', '\ud800')).toThrow(/well-formed/);
  });

  test('the key of a claim contains its lease, with or without a number', () => {
    const prefix = linePrefix('', 'a');
    expect(text(claimKey(prefix, '7a'))).toBe('a/7a');
    expect(leaseOfClaim(prefix, claimKey(prefix, '7a-3'))).toBe(0x7an);
    expect(leaseOfClaim(prefix, utf8('a/not-a-lease'))).toBeUndefined();
    expect(leaseOfClaim(prefix, utf8('a/7a-b/7a'))).toBeUndefined();
  });

  test('a claim of an etcd client is decoded without a holder', () => {
    expect(decodeClaim(utf8(''))).toEqual({});
    expect(decodeClaim(utf8('{broken'))).toEqual({});
    const identity = { holder: 'h "quoted"', host: 'x', pid: 1 };
    const claim = decodeClaim(encodeClaim(identity, { sinceMs: 5, heldSinceMs: 6, era: 2 }));
    expect(claim).toMatchObject({
      holder: 'h "quoted"',
      sinceMs: 5,
      heldSinceMs: 6,
      era: 2,
    });
  });
});

describe('durations', () => {
  test('numbers and text with a unit are parsed, everything else is refused', () => {
    expect(parseDuration('250ms', 'ttl')).toBe(250);
    expect(parseDuration('1.5s', 'ttl')).toBe(1_500);
    expect(parseDuration('2m', 'ttl')).toBe(120_000);
    for (const wrong of ['5', 's', '-1s', '1 day', Number.NaN, -1, Number.POSITIVE_INFINITY]) {
      expect(() => parseDuration(wrong, 'ttl')).toThrow(/ttl/);
    }
  });
});

describe('an interruption', () => {
  test('rejects current and later races', async () => {
    const interruption = new Interruption();
    const waiting = interruption.race(new Promise(() => {}));
    interruption.interrupt(new Error('enough'));
    await expect(waiting).rejects.toThrow('enough');
    await expect(interruption.race(Promise.resolve(1))).rejects.toThrow('enough');
  });

  test('leaves no timer behind', () => {
    const clock = new ManualClock();
    const { signal } = new AbortController();
    const interruption = new Interruption().limit(clock, { wait: 5, signal });
    expect(clock.pending).toBe(1);
    interruption.dispose();
    expect(clock.pending).toBe(0);
  });

  test('all confirmations of a call together take at most 75 ms', async () => {
    const clock = new ManualClock();
    const call = new Interruption();
    const confirm = (): Promise<unknown> => call.waitForConfirmation(clock, new Promise(() => {}));
    const first = confirm();
    clock.advance(50);
    const second = confirm();
    clock.advance(25);
    expect(await Promise.all([first, second])).toEqual([undefined, undefined]);
  });

  test('the backoff grows with each attempt up to its maximum', async () => {
    const clock = new ManualClock();
    const authority = { clock, random: seededRandom(1), namespace: '', engine: {} as Kv };
    for (const [attempt, most] of [
      [0, 10],
      [3, 80],
      [20, 1_000],
    ] as const) {
      const begun = clock.now();
      const waiting = backOff(authority, attempt);
      clock.advanceTo(clock.nextAlarmAt() ?? 0);
      await waiting;
      expect(clock.now() - begun).toBeGreaterThanOrEqual(most / 2);
      expect(clock.now() - begun).toBeLessThanOrEqual(most);
    }
  });
});
