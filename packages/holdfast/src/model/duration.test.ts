/** Tests parsing durations. */

import { describe, expect, test } from 'vitest';
import { parseDuration } from './duration.ts';

describe('durations', () => {
  test('can be numbers or strings with a unit, and anything else is rejected', () => {
    expect(parseDuration('250ms', 'ttl')).toBe(250);
    expect(parseDuration('1.5s', 'ttl')).toBe(1_500);
    expect(parseDuration('2m', 'ttl')).toBe(120_000);
    for (const wrong of ['5', 's', '-1s', '1 day', Number.NaN, -1, Number.POSITIVE_INFINITY]) {
      expect(() => parseDuration(wrong, 'ttl')).toThrow(/ttl/);
    }
  });
});
