/** Tests validating and escaping names and keys. */

import { describe, expect, test } from 'vitest';
import { checkName, reservedKey } from './names.ts';

describe('names and keys', () => {
  test('names that would collide with other keys are rejected', () => {
    const reserved = ['.holdfast/x', 'a.holdfast/semaphore/line'];
    for (const name of ['', '/a', 'a/', 'a\0b', ...reserved, 'x'.repeat(513), 'a\ud800']) {
      expect(() => checkName(name, '')).toThrow(/is not a valid name/);
    }
    expect(() => checkName('holdfast/semaphore/line', 'a.')).toThrow(/contain ".holdfast\/"/);
    expect(checkName('orders/42', '')).toBe('orders/42');
    expect(checkName('x'.repeat(507), 'shop/')).toHaveLength(507);
    expect(() => checkName('x'.repeat(508), 'shop/')).toThrow(/512 characters/);
  });

  test('names in reserved keys are escaped, so that no key is nested under another', () => {
    expect(reservedKey('group', 'a/b%2F', 'x')).toBe('.holdfast/group/a%2Fb%252F/x');
  });
});
